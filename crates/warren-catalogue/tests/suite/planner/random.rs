//! Whatever happens to nodes, disks and requests, every move is safe, and the planner comes to rest.

use proptest::prelude::*;

use super::*;

#[derive(Clone, Debug)]
enum Event {
    Add(Option<char>),
    SetUp(usize, bool),
    SetDuty(usize, Duty),
    Fill(usize, u64),
    Resize(usize, u64),
    Request(usize, u32),
    SetCopies(u32),
    ChangeLeader,
}

fn event() -> impl Strategy<Value = Event> {
    let index = || 0..64_usize;
    prop_oneof![
        2 => proptest::option::of(proptest::char::range('a', 'c')).prop_map(Event::Add),
        3 => (index(), any::<bool>()).prop_map(|(node, is_up)| Event::SetUp(node, is_up)),
        1 => (index(), proptest::sample::select(Duty::ALL.to_vec())).prop_map(|(node, duty)| Event::SetDuty(node, duty)),
        2 => (index(), DISK_BYTES / 2..DISK_BYTES).prop_map(|(node, bytes)| Event::Fill(node, bytes)),
        2 => (index(), 0..DISK_BYTES / 5).prop_map(|(shard, bytes)| Event::Resize(shard, bytes)),
        1 => (index(), 0..7_u32).prop_map(|(shard, copies)| Event::Request(shard, copies)),
        1 => (1..6_u32).prop_map(Event::SetCopies),
        1 => Just(Event::ChangeLeader),
    ]
}

fn cause(model: &mut Model, event: &Event) {
    let (nodes, shards) = (model.machines.len(), model.shards.len());
    match *event {
        Event::Add(zone) => model.add(zone),
        Event::SetUp(node, is_up) => model.machines[node % nodes].is_up = is_up,
        Event::SetDuty(node, duty) => {
            let is_other =
                |(index, machine): (usize, &Machine)| index != node % nodes && machine.duty == Duty::Full;
            if model.machines.iter().enumerate().any(is_other) {
                model.machines[node % nodes].duty = duty;
            }
        }
        Event::Fill(node, bytes) => model.machines[node % nodes].ballast = bytes,
        Event::Resize(shard, bytes) => model.shards[shard % shards].bytes = bytes,
        Event::Request(shard, copies) => model.shards[shard % shards].request = copies,
        Event::SetCopies(copies) => model.copies = copies,
        Event::ChangeLeader => model.change_leader(),
    }
}

proptest! {
    #[test]
    fn moves_are_safe_and_end(
        nodes in 1..6_usize, shards in 1..12_u32, concurrency in 1..4_usize,
        events in proptest::collection::vec((event(), any::<bool>(), 0..80_u64), 1..20),
    ) {
        let mut model = Model::new(nodes, shards, &[1]);
        (model.concurrency, model.delay) = (concurrency, Duration::from_secs(60));
        model.change_leader();
        for (event, is_copying, seconds) in &events {
            cause(&mut model, event);
            model.is_copying = *is_copying;
            model.pass(*seconds);
        }
        model.is_copying = true;
        model.pass(130);
        model.converge();
        prop_assert_eq!(model.pass(130), [], "it has come to rest");
        // Without obstacles, every shard has its number, and the nodes have equal shares.
        for machine in &mut model.machines {
            (machine.is_up, machine.zone, machine.ballast) = (true, None, 0);
        }
        model.shards.iter_mut().for_each(|shard| shard.bytes = 0);
        model.pass(20);
        model.converge();
        let of_duty = |duty| model.machines.iter().zip(model.loads()).filter(move |(machine, _)| machine.duty == duty);
        let active = Vec::from_iter(of_duty(Duty::Full).map(|(_, load)| load));
        prop_assert!(of_duty(Duty::Leaving).all(|(_, load)| load == 0));
        prop_assert!(active.iter().max().unwrap() - active.iter().min().unwrap() <= 1, "{:?}", model.loads());
        for (shard, size) in model.shards.iter().zip(model.sizes()) {
            let wanted = usize::try_from(shard.request.max(model.copies)).unwrap();
            prop_assert!((wanted.min(active.len())..=wanted).contains(&size), "{:?}", shard);
        }
    }
}
