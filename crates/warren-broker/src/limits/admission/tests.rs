use futures_util::FutureExt;

use super::*;

const SMALL: usize = 1300;
const LARGE: usize = 16 << 20;

fn with_light_publisher() -> Arc<Admission> {
    let light_publishers = Arc::<LightPublishers>::default();
    light_publishers.report(std::time::Instant::now());
    Admission::new(light_publishers)
}

/// Sends a full batch that has its turn, and asks for the next one.
fn flood(share: &mut Share, admission: &Arc<Admission>) -> Arc<Turn> {
    assert_eq!(share.ask(admission, TURN_BYTES), Verdict::Send);
    let in_flight = share.take_turn().unwrap().send(TURN_BYTES);
    assert_eq!(share.ask(admission, TURN_BYTES), Verdict::Fill);
    in_flight
}

fn has_turn(share: &mut Share) -> bool {
    tokio::task::unconstrained(share.admitted()).now_or_never().is_some()
}

#[tokio::test]
async fn a_flood_is_not_limited_without_a_light_publisher() {
    let (admission, mut share) = (Admission::new(Arc::default()), Share::default());
    for _ in 0..100 {
        assert_eq!(share.ask(&admission, TURN_BYTES), Verdict::Send);
        assert!(share.take_turn().is_none());
    }
    let mut brief = Share::default();
    brief.ask(&admission, SMALL);
    brief.close(&admission);
    flood(&mut share, &admission);
}

#[tokio::test(start_paused = true)]
async fn a_pause_holds_back_publishers_that_exceed_their_share() {
    for cost in [TURN_BYTES, LARGE] {
        let (admission, mut bulk, mut light) =
            (Admission::new(Arc::default()), Share::default(), Share::default());
        admission.set_paused(true);
        assert_eq!(bulk.ask(&admission, cost), Verdict::Fill);
        assert_eq!(light.ask(&admission, SMALL), Verdict::Send);
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert!(!has_turn(&mut bulk));
        admission.set_paused(false);
        assert!(has_turn(&mut bulk));
    }
}

#[tokio::test(start_paused = true)]
async fn floods_take_turns_and_a_light_publisher_never_waits() {
    let admission = with_light_publisher();
    let (mut floods, mut light): ([Share; 3], Share) = Default::default();
    let mut in_flight = flood(&mut floods[0], &admission);
    assert_eq!([1, 2].map(|other| floods[other].ask(&admission, TURN_BYTES)), [Verdict::Fill; 2]);
    let mut turns = [0_u32; 3];
    for _ in 0..300 {
        for _ in 0..10 {
            assert_eq!(light.ask(&admission, SMALL), Verdict::Send);
            assert!(light.take_turn().is_none());
        }
        // A new window does not grow, so it admits one batch at a time.
        admission.state(Size::Ordinary).window = Window::default();
        drop(in_flight);
        let admitted: Vec<usize> = (0..3).filter(|number| has_turn(&mut floods[*number])).collect();
        assert_eq!(admitted.len(), 1);
        turns[admitted[0]] += 1;
        in_flight = flood(&mut floods[admitted[0]], &admission);
    }
    assert!(turns.iter().all(|count| count.abs_diff(100) <= 1), "{turns:?}");
}

/// Starts a flood of messages that each take 15 s to store. One is in flight, and the next one waits.
async fn slow_flood_of_large_messages(admission: &Arc<Admission>) -> (Share, Arc<Turn>) {
    let mut share = Share::default();
    let mut send = || {
        assert_eq!(share.ask(admission, LARGE), Verdict::Send);
        share.take_turn().unwrap().send(LARGE)
    };
    let first = send();
    tokio::time::sleep(Duration::from_secs(15)).await;
    drop(first);
    let in_flight = send();
    assert_eq!(share.ask(admission, LARGE), Verdict::Fill);
    (share, in_flight)
}

#[tokio::test(start_paused = true)]
async fn a_light_publisher_does_not_wait_for_the_turns_of_large_messages() {
    for cost in [SMALL, 100 << 10] {
        let (admission, mut light) = (with_light_publisher(), Share::default());
        let _flood = slow_flood_of_large_messages(&admission).await;
        for number in 0..1000 {
            assert_eq!(light.ask(&admission, cost), Verdict::Send, "batch {number} of {cost} bytes");
            drop(light.take_turn().map(|turn| turn.send(cost)));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn floods_of_both_sizes_stay_within_their_windows() {
    let (admission, mut bulk) = (with_light_publisher(), Share::default());
    let (mut large, large_in_flight) = slow_flood_of_large_messages(&admission).await;
    let in_flight = flood(&mut bulk, &admission);
    drop(in_flight);
    assert!(has_turn(&mut bulk));
    tokio::time::sleep(Duration::from_secs(9)).await;
    assert!(!has_turn(&mut large));
    drop(large_in_flight);
    assert!(has_turn(&mut large));
}

#[tokio::test(start_paused = true)]
async fn a_waiting_batch_that_becomes_large_takes_no_ordinary_turn() {
    let (admission, mut mixed, mut other) = (with_light_publisher(), Share::default(), Share::default());
    let in_flight = flood(&mut mixed, &admission);
    assert_eq!(mixed.ask(&admission, TURN_BYTES + LARGE), Verdict::Send);
    let _large_in_flight = mixed.take_turn().unwrap().send(TURN_BYTES + LARGE);
    drop(in_flight);
    assert_eq!(other.ask(&admission, TURN_BYTES), Verdict::Send);
}

#[tokio::test(start_paused = true)]
async fn an_admitted_batch_that_becomes_large_returns_its_ordinary_turn() {
    let (admission, mut mixed, mut other) = (with_light_publisher(), Share::default(), Share::default());
    assert_eq!(mixed.ask(&admission, TURN_BYTES), Verdict::Send);
    assert_eq!(mixed.ask(&admission, TURN_BYTES + LARGE), Verdict::Send);
    let _in_flight = mixed.take_turn().unwrap().send(TURN_BYTES + LARGE);
    assert_eq!(other.ask(&admission, TURN_BYTES), Verdict::Send);
}

#[tokio::test(start_paused = true)]
async fn a_large_message_that_is_never_confirmed_blocks_the_next_for_ten_seconds_at_most() {
    let (mut share, _never_confirmed) = slow_flood_of_large_messages(&with_light_publisher()).await;
    tokio::time::timeout(Duration::from_secs(11), share.admitted()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_is_never_confirmed_and_a_closed_connection_block_no_other() {
    let admission = with_light_publisher();
    let (mut stalled, mut other) = (Share::default(), Share::default());
    let _never_confirmed = flood(&mut stalled, &admission);
    assert_eq!(other.ask(&admission, TURN_BYTES), Verdict::Fill);
    assert!(!has_turn(&mut other));
    tokio::time::timeout(Duration::from_millis(50), other.admitted()).await.unwrap();
    assert!(!has_turn(&mut stalled));
    drop(other);
    assert!(has_turn(&mut stalled));
}

#[tokio::test(start_paused = true)]
async fn a_steady_supply_of_new_connections_starves_neither_them_nor_a_flood() {
    let admission = with_light_publisher();
    let mut shares = vec![Share::default()];
    let mut in_flight = flood(&mut shares[0], &admission);
    let mut served = Vec::new();
    for _ in 0..4 {
        for _ in 0..2 {
            let mut fresh = Share::default();
            assert_eq!(fresh.ask(&admission, TURN_BYTES), Verdict::Fill);
            shares.push(fresh);
        }
        admission.state(Size::Ordinary).window = Window::default();
        drop(in_flight);
        let number = shares.iter_mut().position(has_turn).unwrap();
        in_flight = shares[number].take_turn().unwrap().send(TURN_BYTES);
        served.push(number);
    }
    assert_eq!(served, [1, 0, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn only_the_first_waiting_connections_fill_their_batches() {
    let admission = with_light_publisher();
    let mut floods: Vec<Share> = (0..2 * FILLING_MAX).map(|_| Share::default()).collect();
    let verdicts: Vec<Verdict> = floods.iter_mut().map(|share| share.ask(&admission, TURN_BYTES)).collect();
    assert_eq!(verdicts.iter().filter(|verdict| **verdict == Verdict::Fill).count(), FILLING_MAX);
    assert_eq!(verdicts.last(), Some(&Verdict::Wait));
}
