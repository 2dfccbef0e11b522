//! The decoders on bad input. Stock clients and memcached's own tests judge the rest: `e2e memcached`.

use redis_machine::memcached::{Action, Expiry, Get, Status};
use types::Rng;

use crate::binary::Binary;
use crate::command::{Command, Protocol};
use crate::fuzzing::{commands, count_lone_gets, decode};
use crate::stats::Class;
use crate::text::Text;

#[test]
fn the_data_of_a_refused_command_is_never_run() {
    let long_key = "k".repeat(251);
    for line in [format!("set {long_key} 0 0 9"), "set k x 0 9".to_owned(), "ms k 9 Y".to_owned()] {
        let found = summary::<Text>(format!("{line}\r\nflush_all\r\nmn\r\n").as_bytes(), false);
        assert!(
            found.len() == 2 && found[0].starts_with("CLIENT_ERROR") && found[1] == "MN",
            "{line}: {found:?}"
        );
    }
}

#[test]
fn a_value_that_is_too_large_is_refused_before_it_arrives_and_removes_the_old_one() {
    assert_eq!(
        summary::<Text>(b"set k 0 0 2000000000\r\nget k\r\n", false),
        ["delete k", "SERVER_ERROR object too large for cache"]
    );
    let found = summary::<Binary>(&packet(0x01, 8, 1, u32::MAX, b"\0\0\0\0\0\0\0\0k"), false);
    assert!(found[0] == "delete k" && found[1].ends_with("Too large."), "{found:?}");
}

#[test]
fn only_a_whole_get_of_one_key_between_requests_is_lone() {
    let long = format!("get {}\r\n", "k".repeat(251));
    for (chunks, count) in [
        (&["get k\r\n", "gets k\r\n"][..], 2),
        (&["get a b\r\n", "get \r\n", "get k\r\nget k\r\n", "gat 1 k\r\n", &long], 0),
        (&["set k 0 0 5\r\n", "get k\r\n"], 0),
        (&["set k 0 0 2000000\r\n", "get k\r\n"], 0),
    ] {
        let all = ["mn\r\n"].iter().chain(chunks).map(|chunk| chunk.as_bytes());
        assert_eq!(count_lone_gets::<Text>(all), count, "{chunks:?}");
    }
    let get = |opcode| packet(opcode, 0, 1, 1, b"k");
    for (chunks, count) in [
        (vec![get(0x00), get(0x09), get(0x0c), get(0x0d)], 4),
        (vec![get(0x04), get(0x00).repeat(2), packet(0x00, 0, 1, 2, b"kv")], 0),
        (vec![packet(0x01, 8, 1, 2_000_000, b"\0\0\0\0\0\0\0\0k"), get(0x00)], 0),
    ] {
        assert_eq!(count_lone_gets::<Binary>(chunks.iter().map(Vec::as_slice)), count, "{chunks:?}");
    }
}

#[test]
fn meta_commands_count_as_in_memcached() {
    for (line, status, class) in [
        ("me k", Status::Done, Class::Other),
        ("mg k T5", Status::Done, Class::Touch),
        ("mg k T5", Status::NotFound, Class::Get),
        ("touch k 5", Status::NotFound, Class::Touch),
    ] {
        let Command::Run(operation, format) =
            commands::<Text>(format!("{line}\r\n").as_bytes(), 9, false).remove(0)
        else {
            panic!("{line} is refused")
        };
        assert_eq!(Text::class_of(&operation, &format, Some(status)), class, "{line}");
    }
}

#[test]
fn an_endless_line_or_impossible_lengths_close_the_connection() {
    assert_eq!(summary::<Text>(&[b'x'; 9000], false), ["CLIENT_ERROR line too long", "close"]);
    assert_eq!(summary::<Binary>(&packet(0x00, 4, 5, 3, b"abc"), false).last().unwrap(), "close");
}

#[test]
fn nothing_that_a_browser_sends_is_run() {
    for start in ["POST / HTTP/1.1", "GET /a HTTP/1.1", "OPTIONS * HTTP/1.1", "\x16\x03\x01", "\0\x60\0\x01"]
    {
        assert_eq!(summary::<Text>(format!("{start}\r\nflush_all\r\n").as_bytes(), false), ["close"]);
    }
    // Keys and values may look like that.
    let found = summary::<Text>(b"\r\ndelete HTTP/1.1\r\nget HTTP/1.1\r\n\x16\r\n", false);
    assert!(found[..2] == ["ERROR", "delete HTTP/1.1"] && found[3..] == ["END", "ERROR"], "{found:?}");
}

/// As memcached 1.6.18 answers.
#[test]
fn a_lifetime_is_cut_to_32_signed_bits() {
    for (sent, meant) in [("4294967295", -1), ("2147483648", -(1 << 31)), ("4294967396", 100), ("-1", -1)] {
        for line in ["set k 0 @ 0\r\n", "touch k @", "gat @ k", "ms k 0 T@\r\n", "mg k T@", "flush_all @"] {
            let input = format!("{}\r\n", line.replace('@', sent));
            let Command::Run(operation, _) = commands::<Text>(input.as_bytes(), 9, false).remove(0) else {
                panic!("{input} is refused")
            };
            let found = match operation.action {
                Action::Store(store) => store.expiry,
                Action::Get(Get { touch: Some(expiry), .. }) | Action::Flush(expiry) => expiry,
                other => panic!("{other:?}"),
            };
            assert_eq!(found, Expiry(meant), "{input}");
        }
    }
}

#[test]
fn a_get_takes_any_number_of_keys_but_only_after_the_login() {
    let keys: String = (0..70_000).map(|number| format!(" key:{number:020}")).collect();
    let input = format!("get{keys} \r\nmn\r\n");
    let found = summary::<Text>(input.as_bytes(), false);
    assert!(found[69_999].contains("key:00000000000000069999") && found[70_000..] == ["END", "MN"]);
    assert_eq!(summary::<Text>(input.as_bytes(), true), ["CLIENT_ERROR line too long", "close"]);
    let input = format!("get{keys} {}\r\n", "k".repeat(251));
    assert_eq!(summary::<Text>(input.as_bytes(), false), ["CLIENT_ERROR bad command line format"]);
}

#[test]
fn nothing_runs_before_a_login() {
    let found = summary::<Text>(b"get k\r\nflush_all\r\nset k 0 0 9\r\nann a b c\r\n", true);
    assert_eq!(found, ["CLIENT_ERROR unauthenticated", "CLIENT_ERROR unauthenticated", "log in ann: a b c"]);
    let input = [packet(0x21, 0, 5, 12, b"PLAIN\0ann\0pw"), packet(0x00, 0, 1, 1, b"k")].concat();
    let found = summary::<Binary>(&input, true);
    assert!(
        found[0] == "log in ann: pw" && found[1].ends_with("Auth failure.") && found[2] == "close",
        "{found:?}"
    );
}

#[test]
fn damaged_input_decodes_alike_however_it_is_split() {
    let text =
        b"set k 1 2 3 noreply\r\nabc\r\ngat 5 a b\r\nms az== 1 b T9 MA\r\nx\r\nma k N0 J7 v\r\nincr k 1\r\n"
            .to_vec();
    let binary = [
        packet(0x11, 8, 1, 10, b"\0\0\0\0\0\0\0\0kv"),
        packet(0x05, 20, 1, 21, &[1; 21]),
        packet(0x0d, 0, 1, 1, b"k"),
    ]
    .concat();
    for seed in 0..1000 {
        let mut rng = Rng::new(seed);
        let mut data = if seed % 2 == 0 { text.clone() } else { binary.clone() };
        for _ in 0..rng.below(4) {
            let (from, to) = (rng.below(data.len() as u64) as usize, rng.below(data.len() as u64) as usize);
            data[to] = data[from];
        }
        decode(&data);
    }
}

fn summary<P: Protocol>(data: &[u8], needs_login: bool) -> Vec<String> {
    let describe = |command| match command {
        Command::Run(operation, _) if matches!(operation.action, Action::Delete(_)) => {
            format!("delete {}", operation.key.escape_ascii())
        }
        Command::Run(operation, _) => format!("{operation:?}"),
        Command::Say(bytes) => String::from_utf8_lossy(&bytes).trim_end().to_owned(),
        Command::Stats(..) => "stats".to_owned(),
        Command::Dump(_) => "dump".to_owned(),
        Command::LogIn { user, password, .. } => format!("log in {user}: {password}"),
        Command::Close => "close".to_owned(),
    };
    commands::<P>(data, 1024, needs_login).into_iter().map(describe).collect()
}

fn packet(opcode: u8, extras_len: u8, key_len: u8, body_len: u32, body: &[u8]) -> Vec<u8> {
    [&[0x80, opcode, 0, key_len, extras_len, 0, 0, 0], &body_len.to_be_bytes()[..], &[0; 12], body].concat()
}
