//! The selection of connections.

use super::*;

/// Connection `n` has the name `cN`, the user `u(N % 2)`, the virtual host `v(N % 3)` and the queue `N % 4`.
fn twelve_clients() -> Clients {
    let clients = Clients::default();
    for number in 0..12 {
        let (id, entry) = (ConnectionId(number), test_entry());
        *entry.info.lock() = ConnectionInfo { id, name: format!("c{number}"), ..ConnectionInfo::default() };
        clients.insert(id, Arc::new(entry));
        clients.identify(id, &format!("u{}", number % 2), "");
        clients.identify(id, "later", &format!("v{}", number % 3));
        clients.add_consumed_queue(id, QueueId(number % 4));
    }
    clients
}

#[test]
fn a_selection_does_not_touch_other_connections() {
    let (clients, all, text) =
        (twelve_clients(), ListConnections::default, |text: &str| Some(text.to_owned()));
    // Visiting this connection would block.
    let other = clients.get(ConnectionId(0)).unwrap();
    for (request, expected) in [
        (ListConnections { name: text("c1"), ..all() }, &[1][..]),
        (ListConnections { name: text("c1"), user: text("u0"), ..all() }, &[]),
        (ListConnections { id: Some(ConnectionId(5)), ..all() }, &[5]),
        (ListConnections { vhost: text("v1"), ..all() }, &[1, 4, 7, 10]),
        (ListConnections { user: text("u1"), vhost: text("v0"), ..all() }, &[3, 9]),
        (ListConnections { queues: vec![QueueId(1), QueueId(2)], ..all() }, &[1, 2, 5, 6, 9, 10]),
    ] {
        let ((sender, receiver), clients) = (std::sync::mpsc::sync_channel(1), &clients);
        let selected = std::thread::scope(|scope| {
            let _locked = (other.info.lock(), other.consumed_queues.lock());
            scope.spawn(move || sender.send(clients.select(&request)));
            receiver.recv_timeout(std::time::Duration::from_secs(60)).unwrap()
        });
        assert_eq!(Vec::from_iter(selected.iter().map(|entry| entry.info.lock().id.0)), expected);
    }
}

#[test]
fn closed_connections_leave_nothing_in_the_index() {
    let clients = twelve_clients();
    clients.remove_consumed_queues(ConnectionId(1), vec![QueueId(1)]);
    assert_eq!(clients.index.find([Key::Queue(QueueId(1))]).len(), 2);
    for id in (0..12).map(ConnectionId) {
        clients.remove(id);
        clients.identify(id, "late", "late");
        clients.add_consumed_queue(id, QueueId(9));
    }
    assert!(clients.index.is_empty());
}
