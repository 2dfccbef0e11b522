//! Blocked, watching and subscribed clients, when their members come and go.

use redis_machine::{Batch, ClientId, EventKind, ORIGIN_TIMEOUT_MS, Origin, Request};

use crate::replica::{Replica, client, lines};

fn served(client: ClientId, element: &str) -> EventKind {
    EventKind::Served(client, format!("*2\r\n$4\r\njobs\r\n$1\r\n{element}\r\n").into())
}

#[test]
fn clients_of_the_pushing_member_are_served_at_once_in_order_of_arrival() {
    let mut replica = Replica::new();
    replica.run_as(client(1, 9), "blpop jobs 0");
    replica.run_as(client(1, 2), "blpop jobs 0");
    assert_eq!(replica.run("rpush jobs a b c; llen jobs"), ":3 :1");
    assert_eq!(replica.events, [served(client(1, 9), "a"), served(client(1, 2), "b")]);
}

#[test]
fn a_client_of_another_member_is_served_when_that_member_shows_that_it_is_alive() {
    let (mut replica, waiter) = (Replica::new(), client(2, 1));
    replica.run_as(waiter, "blpop jobs 0");
    assert_eq!(replica.run("rpush jobs a; llen jobs"), ":1 :1");
    assert_eq!(replica.events, [EventKind::Offered(waiter.origin)]);
    replica.apply(&Request::KeepAlive(waiter.origin));
    assert_eq!(replica.events, [served(waiter, "a")]);
}

#[test]
fn an_element_is_never_popped_for_a_dead_member() {
    let (mut replica, dead, alive) = (Replica::new(), client(2, 1), client(3, 1));
    replica.run_as(dead, "blpop jobs 0");
    replica.run_as(alive, "blpop jobs 0");
    replica.run("rpush jobs a");
    replica.now_ms += 1_001;
    replica.apply(&Request::Tick);
    assert_eq!(replica.events, [EventKind::Requeue(dead), EventKind::Offered(alive.origin)]);
    assert_eq!(replica.run("llen jobs"), ":1");
}

#[test]
fn a_silent_or_restarted_member_loses_its_subscriptions() {
    let mut replica = Replica::new();
    replica.run_as(client(2, 1), "subscribe news");
    replica.run_as(client(3, 1), "subscribe news");
    assert_eq!(replica.run("publish news one"), ":2");
    replica.apply(&Request::KeepAlive(Origin { member: 2, incarnation: 2 }));
    assert_eq!(replica.run("publish news two"), ":1");
    replica.now_ms += ORIGIN_TIMEOUT_MS + 1;
    replica.apply(&Request::Tick);
    assert_eq!(replica.events, [EventKind::Dropped(client(3, 1))]);
}

#[test]
fn exec_fails_if_a_watch_was_forgotten() {
    let (mut replica, watcher) = (Replica::new(), client(2, 1));
    let exec = Request::Batch(Batch { watches: 1, ..lines(watcher, "multi; set key 1; exec") });
    replica.run_as(watcher, "watch key");
    assert_eq!(replica.apply(&exec).replies, b"*1\r\n+OK\r\n");
    replica.run_as(watcher, "watch key");
    replica.apply(&Request::Disconnect(watcher));
    assert_eq!(replica.apply(&exec).replies, b"*-1\r\n");
}
