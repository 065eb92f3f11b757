//! The offline time of MQTT sessions.

use warren_catalogue::Catalogue;
use warren_catalogue::mqtt_sessions::{OLDER_SESSIONS, REFRESH_MS};
use warren_proto::catalogue::{Command, SeenQueues};
use warren_types::{QueueId, UnixMillis};

use crate::upgrade::{restart_all, world_at};
use crate::world::*;

const DAY_MS: u64 = 86_400_000;

fn see(catalogue: &mut Catalogue, queue: QueueId, day: u64) {
    let command =
        Command::RecordSeenQueues(SeenQueues { queues: vec![queue], time: UnixMillis(day * DAY_MS) });
    apply(catalogue, Command::decode(&command.encode()).unwrap());
}

fn offline_for_ten_days(catalogue: &Catalogue, day: u64) -> Vec<String> {
    let sessions = catalogue.offline_sessions(UnixMillis(day * DAY_MS), 10 * DAY_MS);
    sessions.into_iter().map(|session| session.client_id).collect()
}

#[test]
fn a_session_is_offline_since_the_last_sighting_of_any_of_its_queues() {
    let mut catalogue = world_at(12);
    let [a0, a1, b] = ["aqos0", "aqos1", "bqos1"]
        .map(|name| declared(&mut catalogue, queue(&format!("mqtt-subscription-{name}"))));
    for (queue, day) in [(a0, 5), (a1, 1), (b, 2), (b, 1)] {
        see(&mut catalogue, queue, day);
    }
    let mut catalogue = Catalogue::decode(&catalogue.encode()).unwrap();
    assert_eq!(offline_for_ten_days(&catalogue, 12), [""; 0], "the client may have stayed a little longer");
    assert_eq!(offline_for_ten_days(&catalogue, 13), ["b"]);
    assert_eq!(offline_for_ten_days(&catalogue, 16), ["b", "a"]);
    declared(&mut catalogue, queue("mqtt-subscription-aqos2"));
    apply(&mut catalogue, Command::DeleteQueue { queue: b, deletion: None });
    see(&mut catalogue, b, 3);
    assert_eq!((offline_for_ten_days(&catalogue, 16).len(), catalogue.last_seen(b)), (0, None));
}

#[test]
fn sightings_start_with_the_log_format_and_are_not_recorded_more_often_than_needed() {
    let mut catalogue = world_at(11);
    let id = declared(&mut catalogue, queue("mqtt-subscription-aqos1"));
    assert!(!catalogue.needs_sighting(id, UnixMillis(0)));
    restart_all(&mut catalogue, 12);
    assert_eq!(catalogue.global_parameter(OLDER_SESSIONS), Some(id.0.to_string().as_str()));
    assert!(catalogue.needs_sighting(id, UnixMillis(0)));
    see(&mut catalogue, id, 0);
    assert_eq!(
        [REFRESH_MS - 1, REFRESH_MS].map(|now| catalogue.needs_sighting(id, UnixMillis(now))),
        [false, true]
    );
}
