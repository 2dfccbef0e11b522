//! The mailbox without a worker: back-pressure, pausing and closing.

use consensus::Lane;
use shuttle::sync::Arc;
use shuttle::thread::{spawn, yield_now};

use crate::mailbox::Mailbox;
use crate::mailbox::Runner::Sender;
use crate::{assert_caught, check};

#[test]
fn a_full_or_paused_mailbox_delivers_everything_in_order() {
    check(back_pressure);
    assert_caught("room-is-not-announced", back_pressure, &["spin loop"]);
}

#[test]
fn closing_releases_every_sender_and_keeps_what_was_accepted() {
    check(|| {
        let mailbox = Arc::new(Mailbox::new(1, 1));
        let (reader, closer) = (mailbox.clone(), mailbox.clone());
        let reader = spawn(move || {
            Vec::from_iter((0..3).filter(|item| reader.post_when_room(Lane::Bulk, [*item], 1, Sender)))
        });
        spawn(move || closer.close());
        let (mut taken, mut batch) = (Vec::new(), Vec::new());
        while mailbox.take_now(&mut batch) {
            taken.append(&mut batch);
            yield_now();
        }
        assert_eq!(taken, reader.join().unwrap());
    });
}

fn back_pressure() {
    let mailbox = Arc::new(Mailbox::new(1, 1));
    mailbox.pause(true);
    for (lane, items) in [(Lane::Control, [10, 11]), (Lane::Bulk, [20, 21])] {
        let mailbox = mailbox.clone();
        spawn(move || items.map(|item| mailbox.post_when_room(lane, [item], 1, Sender)));
    }
    let mut taken = Vec::new();
    while taken.len() < 4 {
        let mut batch = Vec::new();
        while batch.is_empty() {
            yield_now();
            assert!(mailbox.take_now(&mut batch));
        }
        assert_eq!(batch.len(), 1, "one item fills the mailbox");
        if taken.is_empty() {
            assert_eq!(batch, [10], "bulk is paused");
            mailbox.pause(false);
        }
        taken.extend(batch);
    }
    taken.sort_by_key(|item| item / 10);
    assert_eq!(taken, [10, 11, 20, 21]);
}
