//! The bytes around a request that say which method it is for.

use bytes::Bytes;

/// Methods whose envelope is not their name and a zero byte: the name, what goes before the request, and what goes after it.
const EXCEPTIONS: [(&str, &str, &str); 11] = [
    ("dashboard.figures", "dashboard\0figures", ""),
    ("dashboard.gateway", "dashboard\0gateway", ""),
    ("monitor.status", "monitor\0{\"status\":", "}"),
    ("monitor.profiles", "monitor\0{\"profiles\":", "}"),
    ("traces.keep", "traces\0{\"keep\":", "}"),
    ("traces.search", "traces\0{\"search\":", "}"),
    ("traces.summaries", "traces\0{\"summaries\":", "}"),
    ("traces.part", "traces\0{\"part\":", "}"),
    // The only method of the group `system`.
    ("transactions", "", ""),
    // The methods of a ring.
    ("ring.list", "\x00", ""),
    ("ring.digest", "\x01", ""),
];

pub(super) struct Envelope {
    /// In two parts.
    prefix: [&'static str; 2],
    suffix: &'static str,
}

impl Envelope {
    pub(super) fn of(method: &'static str) -> Envelope {
        match EXCEPTIONS.iter().find(|(name, ..)| *name == method) {
            Some((_, prefix, suffix)) => Envelope { prefix: [prefix, ""], suffix },
            None => Envelope { prefix: [method, "\0"], suffix: "" },
        }
    }

    pub(super) fn wrap(&self, request: &[u8]) -> Bytes {
        let [first, second] = self.prefix.map(str::as_bytes);
        [first, second, request, self.suffix.as_bytes()].concat().into()
    }

    /// The request, if `call` is in this envelope.
    pub(super) fn open(&self, call: &Bytes) -> Option<Bytes> {
        let [first, second] = self.prefix.map(str::as_bytes);
        let request = call.strip_prefix(first)?.strip_prefix(second)?.strip_suffix(self.suffix.as_bytes())?;
        Some(call.slice_ref(request))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_wrapped_as_released_members_expect() {
        let cases: [(&str, &[u8], &[u8]); 5] = [
            ("redis", b"\x01\x00", b"redis\0\x01\x00"),
            ("dashboard.gateway", b"", b"dashboard\0gateway"),
            ("monitor.profiles", br#"{"users":[]}"#, b"monitor\0{\"profiles\":{\"users\":[]}}"),
            ("transactions", b"{}\nbody", b"{}\nbody"),
            ("ring.digest", b"", b"\x01"),
        ];
        for (method, request, call) in cases {
            assert_eq!(Envelope::of(method).wrap(request), call, "{method}");
            assert_eq!(Envelope::of(method).open(&Bytes::from_static(call)).unwrap(), request, "{method}");
        }
        assert_eq!(Envelope::of("dtm").open(&Bytes::from_static(b"dtm-trace\0[]")), None);
    }
}
