//! Commands that are applied after the facts that they were based on have changed.

use warren_catalogue::{Catalogue, Duty, LOG_FORMAT, NodeRecord, ParameterRecord, Precondition, ShardRecord};
use warren_proto::catalogue::{Command, NodeUp, Subject};
use warren_types::{NodeId, QueueId, ShardId};

use crate::world::*;

const NODE: NodeId = NodeId(2);
const SPARE: NodeId = NodeId(4);
const QUEUE: QueueId = QueueId(1);

fn start(node: u64, incarnation: u64, log_format: u32) -> Command {
    let Command::NodeUp(up) = node_up(node, incarnation, &[(1, 1)]) else { panic!("not a start") };
    Command::NodeUp(NodeUp { log_format, ..up })
}

fn parameter(vhost: Option<&str>) -> Command {
    let (vhost, component, name) = (vhost.map(str::to_owned), "shovel".to_owned(), "s".to_owned());
    Command::SetParameter(ParameterRecord { vhost, component, name, value: "{}".to_owned() })
}

/// Three nodes, a leaving one without replicas, and a transient queue.
fn cluster(log_format: u32) -> Catalogue {
    let mut catalogue = world();
    let spare = NodeRecord { id: SPARE, name: "spare".to_owned(), address: "spare:1".to_owned(), zone: None };
    apply(&mut catalogue, Command::AddNode(spare));
    for node in 1..=4 {
        apply(&mut catalogue, start(node, 1, log_format));
    }
    apply(&mut catalogue, Command::SetDuty { node: SPARE, duty: Duty::Leaving });
    assert_eq!(declared(&mut catalogue, transient("t", NODE.0)), QUEUE);
    catalogue
}

/// Returns decisions, each with a change that invalidates it.
fn decisions(catalogue: &Catalogue) -> Vec<(Vec<Precondition>, Command, Command)> {
    let delete = || Command::DeleteQueue { queue: QUEUE, deletion: None };
    let relocate = || Command::MoveTransient { from: NODE, to: NodeId(3) };
    let restart = || start(NODE.0, 2, LOG_FORMAT);
    let shard = catalogue.shard(ShardId(1)).unwrap();
    let prefer = |node| Command::SetShardReplicas(ShardRecord { preferred: NodeId(node), ..shard.clone() });
    let pinned = |subject| vec![catalogue.same_definition(subject)];
    let shovel = Subject::Parameter {
        vhost: Some("/".to_owned()),
        component: "shovel".to_owned(),
        name: "s".to_owned(),
    };
    let create_new = Command::CreateVhost { name: "new".to_owned() };
    let delete_guest = || Command::DeleteUser { name: "guest".to_owned() };
    vec![
        (catalogue.same_host(QUEUE), delete(), relocate()),
        (catalogue.same_host(QUEUE), delete(), restart()),
        (vec![catalogue.same_incarnation(NODE)], relocate(), restart()),
        (
            vec![Precondition::Duty { node: SPARE, duty: Duty::Leaving }],
            Command::RemoveNode { node: SPARE },
            Command::SetDuty { node: SPARE, duty: Duty::Full },
        ),
        (vec![Precondition::Placement(shard.clone())], prefer(2), prefer(3)),
        (vec![catalogue.same_parameters()], parameter(None), parameter(Some("/"))),
        (pinned(Subject::queue("/", "t")), parameter(None), delete()),
        (pinned(shovel), parameter(None), parameter(Some("/"))),
        (pinned(Subject::Vhost("new".to_owned())), parameter(None), create_new),
        (pinned(Subject::User("guest".to_owned())), parameter(None), delete_guest()),
        (pinned(Subject::Permissions("guest".to_owned())), parameter(None), delete_guest()),
    ]
}

#[test]
fn a_late_command_changes_nothing_once_its_precondition_has_failed() {
    for (preconditions, command, change) in decisions(&cluster(LOG_FORMAT)) {
        let mut catalogue = cluster(LOG_FORMAT);
        let conditional = catalogue.conditional(preconditions, command.clone()).unwrap();
        let logged = Command::decode(&conditional.encode()).unwrap();
        assert_eq!(logged, conditional);
        let revision = catalogue.revision();
        assert!(catalogue.clone().apply(&logged).unwrap().revision > revision, "{logged:?} is not late");

        let revision = apply(&mut catalogue, change).revision;
        let before = catalogue.encode();
        assert!(catalogue.apply(&logged).is_err(), "{logged:?}");
        assert_eq!(catalogue.encode(), before);
        assert!(catalogue.apply(&command).unwrap().revision > revision, "{command:?} does no harm");
    }
}
