use futures_util::FutureExt;

use super::*;

const SMALL: usize = 1300;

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
    let (admission, mut bulk, mut light) =
        (Admission::new(Arc::default()), Share::default(), Share::default());
    admission.set_paused(true);
    assert_eq!(bulk.ask(&admission, TURN_BYTES), Verdict::Fill);
    assert_eq!(light.ask(&admission, SMALL), Verdict::Send);
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert!(!has_turn(&mut bulk));
    admission.set_paused(false);
    assert!(has_turn(&mut bulk));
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
        admission.state.lock().window = Window::default();
        drop(in_flight);
        let admitted: Vec<usize> = (0..3).filter(|number| has_turn(&mut floods[*number])).collect();
        assert_eq!(admitted.len(), 1);
        turns[admitted[0]] += 1;
        in_flight = flood(&mut floods[admitted[0]], &admission);
    }
    assert!(turns.iter().all(|count| count.abs_diff(100) <= 1), "{turns:?}");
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
        admission.state.lock().window = Window::default();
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
