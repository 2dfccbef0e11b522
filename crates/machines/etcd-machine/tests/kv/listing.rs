//! Ranges in pages: etcd-api.md §4.4, "RangeStream".

use etcd_machine::*;

use crate::harness::*;

const PAIR_BYTES: usize = size_of::<KeyValue>() + 2 + 10;

/// Twenty keys `a…` with values of ten bytes, every third written twice, and some others.
fn filled() -> Harness {
    let mut store = Harness::new();
    for i in 0..20 {
        store.put(&format!("a{}", char::from(b'a' + i)), "0123456789");
        if i % 3 == 0 {
            store.put(&format!("a{}", char::from(b'a' + i)), "9876543210");
        }
    }
    store.put("b", "not in the range");
    store
}

/// All pages put together, and how many pairs each had.
fn collect(mut listing: Listing, bytes_max: usize) -> (RangeResponse, Vec<usize>) {
    let (mut whole, mut sizes) = (RangeResponse::default(), Vec::new());
    loop {
        let Page { part, is_last } = listing.page(bytes_max).unwrap();
        sizes.push(part.kvs.len());
        whole.kvs.extend(part.kvs);
        if is_last {
            return (RangeResponse { kvs: whole.kvs, ..part }, sizes);
        }
        assert_eq!((part.more, part.count), (false, 0), "they come last");
    }
}

/// Whatever is asked, the pages are the range, and no page is larger than it may be.
#[test]
fn pages_put_together_are_the_range() {
    let store = filled();
    let all = range("a", "b");
    let requests = [
        all.clone(),
        range("ac", "\0"),
        range("ac", ""),
        range("b", "a"),
        range("x", "y"),
        RangeRequest { limit: 7, ..all.clone() },
        RangeRequest { limit: 20, ..all.clone() },
        RangeRequest { count_only: true, limit: 3, ..all.clone() },
        RangeRequest { keys_only: true, ..all.clone() },
        RangeRequest { revision: 9, ..all.clone() },
        RangeRequest { revision: 9, limit: 2, ..all },
    ];
    for request in requests {
        let whole = store.range(request.clone()).unwrap();
        for pairs in [1, 3, 100] {
            let listing = store.reader.list(request.clone()).unwrap();
            assert_eq!(listing.revision(), store.kv.revision());
            let (found, sizes) = collect(listing, pairs * PAIR_BYTES);
            assert_eq!(found, whole, "{request:?}");
            let fits = if request.keys_only { pairs + 1 } else { pairs };
            assert!(sizes.iter().all(|size| *size <= fits), "{sizes:?} of at most {fits}: {request:?}");
        }
    }
}

#[test]
fn a_pair_that_is_larger_than_a_page_has_a_page_to_itself() {
    let store = filled();
    let (found, sizes) = collect(store.reader.list(range("a", "b")).unwrap(), 1);
    assert_eq!((found.count, sizes), (20, vec![1; 20]));
}

/// Also when it has let go of the state in between.
#[test]
fn every_page_shows_the_revision_of_the_first() {
    for lets_go in [false, true] {
        let mut store = filled();
        let before = store.range(range("a", "b")).unwrap();
        let mut listing = store.reader.list(range("a", "b")).unwrap();
        let first = listing.page(5 * PAIR_BYTES).unwrap();
        store.put("az", "new");
        store.put("as", "changed");
        store.delete("am", "");
        if lets_go {
            listing.let_go();
        }
        let (rest, _) = collect(listing, 5 * PAIR_BYTES);
        assert_eq!([first.part.kvs, rest.kvs].concat(), before.kvs);
        assert_eq!(rest.count, before.count);
    }
}

#[test]
fn compaction_takes_the_state_only_from_those_who_have_let_go() {
    let mut store = filled();
    let [mut holds, mut lets_go] = [(); 2].map(|()| store.reader.list(range("a", "b")).unwrap());
    let now = store.put("c", "");
    store.compact(now).unwrap();
    lets_go.let_go();
    assert!(holds.page(usize::MAX).is_ok());
    assert!(matches!(lets_go.page(usize::MAX), Err(ReadError::Kv(KvError::Compacted))));
}

#[test]
fn what_no_range_may_ask_no_listing_may() {
    let mut store = filled();
    store.compact(9).unwrap();
    let refusal = |request| match store.reader.list(request) {
        Err(ReadError::Kv(refusal)) => refusal,
        _ => panic!("it is refused"),
    };
    assert_eq!(refusal(range("", "")), KvError::EmptyKey);
    assert_eq!(refusal(RangeRequest { revision: 99, ..range("a", "b") }), KvError::FutureRevision);
    assert_eq!(refusal(RangeRequest { revision: 8, ..range("a", "b") }), KvError::Compacted);
}
