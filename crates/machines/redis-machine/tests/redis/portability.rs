//! Results of scripts that a CPU, a compiler or a C library could otherwise decide.

use state_machine::Version;

use crate::replica::Replica;

const HELPERS: &str = r"
    local function bits(x) return ('%08x%08x'):format(struct.unpack('>I4I4', struct.pack('>d', x))) end
    local nan, signalling = -(0/0), struct.unpack('>d', '\255\240\0\0\0\0\0\1')";

#[test]
fn arithmetic_is_not_fused() {
    assert_in_every_version(&[
        ("1 % 0.1", "0"),
        ("(1798682913 * 1103515245 + 12345) % 2147483647", "1273328128"),
    ]);
}

#[test]
fn numbers_out_of_range_become_the_integers_of_x86_64() {
    assert_in_every_version(&[
        ("('%x %x %x'):format(-1, 1e19, 2e19)", "ffffffffffffffff 8ac7230489e80000 0"),
        ("('%x %d'):format(nan, 1e19)", "8000000000000000 -9223372036854775808"),
        ("#('%c'):format(2^32 + 65), #('hello'):sub(2, math.huge), math.ldexp(1, 1e19)", "0 0 1"),
    ]);
}

#[test]
fn a_nan_has_the_sign_and_payload_of_x86_64() {
    assert_in_every_version(&[
        ("0/0, 1/0 - 1/0, 1/0 + -1/0, 1/0 * 0, 1 % 0, (-2)^0.5", "-nan -nan -nan -nan -nan -nan"),
        ("math.sqrt(-1), math.fmod(1, 0), math.pow(-2, 0.5)", "-nan -nan -nan"),
        ("math.log(-1), math.acos(2), math.sin(1/0), math.random(1/0, 1/0)", "-nan -nan -nan -nan"),
        ("nan + -nan, -nan * nan, nan - signalling, math.atan2(nan, -nan)", "nan -nan nan nan"),
        ("(-nan)^2, (-nan)^3, nan^0, signalling^0, math.sinh(-nan)", "-nan nan 1 -nan nan"),
        ("bits(0/0), bits(tonumber('-NaN(0x12)'))", "fff8000000000000 fff8000000000012"),
        ("bits(signalling + 1), bits(math.floor(signalling))", "fff8000000000001 fff0000000000001"),
        ("math.frexp(-nan)", "-nan 0"),
    ]);
}

#[test]
fn text_is_that_of_glibc() {
    assert_in_every_version(&[
        ("('%+f|%06G|%-5e|% .1g'):format(nan, -nan, 1/0, nan)", "+nan|  -NAN|inf  | nan"),
        ("('|%0010s|%02c'):format('a', 98)", "|         a| b"),
        ("('%.0f %.2f %.20g'):format(2.5, 0.125, 0.1)", "2 0.12 0.10000000000000000555"),
        ("tostring(tonumber('0b11', 2)), tostring(tonumber('nan(-)')), '0x1.8p3' + 0", "nil nil 12"),
        (r"tostring('Z' < 'a' and 'a' < '\233'), ('\233'):upper():byte()", "true 233"),
        ("tostring(cjson.null)", "userdata: (nil)"),
        ("select(2, pcall(math.fmod)):match('#%d'), select(2, pcall(math.ldexp)):match('#%d')", "#2 #2"),
    ]);
}

#[test]
fn exact_powers_stay_exact() {
    assert_in_every_version(&[
        ("('%d %d %d'):format(10^15, 2^53, 3^33)", "1000000000000000 9007199254740992 5559060566555523"),
        ("('%.17g %.17g %.17g'):format(49^0.5, 81^1.25, (-2)^-3)", "7 243 -0.125"),
        ("bits(2^-1074), bits(2^1023)", "0000000000000001 7fe0000000000000"),
        ("2^1024, (-2)^1025, 0.5^1e308, (-1)^1e308, 0^0, 0^-1, 0.5^math.huge", "inf -inf 0 1 1 inf 0"),
    ]);
}

#[test]
fn powers_are_the_nearest_doubles_from_version_5_on() {
    let mut replica = Replica::at(Version(5));
    // glibc's results for the first two depend on FMA. The expected ones were computed with 60 decimal digits.
    for (x, y, expected) in [
        ("0.5", "209 / 3600", "3feebce3ddcb5555"),
        ("0.5", "2076 / 3600", "3fe574d3e6d8df43"),
        ("10", "23", "44b52d02c7e14af6"),
        ("1.05", "-360", "3e59474f3a5f2b38"),
        ("1.41", "2000.5", "7de8e6d65ffd64f7"),
        ("1e-300", "0.7", "14550a6110d6aa6e"),
        ("1.0000000001", "1e12", "48f349550eb7664c"),
    ] {
        // Folded by the compiler, computed by the interpreter, coerced from a string, and called.
        for power in ["X^(Y)", "tonumber(X)^(Y)", "'X'^(Y)", "math.pow(X, Y)"] {
            let power = power.replace('X', x).replace('Y', y);
            assert_values(&mut replica, &format!("bits({power})"), expected);
        }
    }
    let first_wrong =
        "for n = -323, 308 do if 10^n ~= tonumber('1e' .. n) then return n end end return 'none'";
    assert_eq!(replica.eval(first_wrong), "$4 none");
}

#[test]
fn earlier_versions_keep_their_powers() {
    let mut replica = Replica::at(Version(4));
    assert_values(&mut replica, "bits(math.pow(10, -5))", "3ee4f8b588e368f0");
    if cfg!(all(target_arch = "x86_64", target_env = "gnu")) {
        assert_values(&mut replica, "('%.17g'):format(10^23)", "1.0000000000000001e+23");
    }
}

fn assert_in_every_version(cases: &[(&str, &str)]) {
    for version in Version::BASE.0..=Version::SUPPORTED.0 {
        let mut replica = Replica::at(Version(version));
        for (expressions, expected) in cases {
            assert_values(&mut replica, expressions, expected);
        }
    }
}

fn assert_values(replica: &mut Replica, expressions: &str, expected: &str) {
    let reply = replica.eval(&format!("{HELPERS} return table.concat({{{expressions}}}, ' ')"));
    assert_eq!(reply, format!("${} {expected}", expected.len()), "{expressions}");
}
