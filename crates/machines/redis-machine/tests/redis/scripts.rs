//! The sandbox and the limits of Lua.

use redis_machine::{Refusal, Request};
use state_machine::Version;

use crate::replica::{Replica, batch, client};

/// The last version with the legacy sandbox, and the current one.
const SANDBOXES: [Version; 2] = [Version(7), Version::SUPPORTED];

#[test]
fn a_script_that_outgrows_the_used_interpreter_runs_its_commands_once() {
    let script = "local first = redis.call('incr', 'n')
        local big = string.rep(string.rep('x', 1000), 20000)
        return {first, #big, redis.call('incr', 'n')}";
    assert_eq!(Replica::new().eval(script), "*3 :1 :20000000 :2");
}

#[test]
fn memory_runs_out_at_the_same_write_whatever_ran_before() {
    let (mut fresh, mut used) = (Replica::at(Version::BASE), Replica::at(Version::BASE));
    let eater = "local kept, block = {}, string.rep(string.rep('x', 1000), 3000)
        while true do pcall(function() kept[#kept + 1] = block .. redis.call('incr', 'n') end) end";
    let killed = "-ERR Script killed: it exceeded its memory limit of 256 MiB";
    // First, because all replicas of a thread use one interpreter.
    assert_eq!(fresh.eval(eater), killed);
    used.eval("local t = {} for i = 1, 20000 do t[i] = 'garbage' .. i end");
    assert_eq!(used.eval(eater), killed);
    assert_eq!(fresh.run("get n"), used.run("get n"));
}

#[test]
fn replicas_that_take_turns_on_a_thread_keep_their_own_scripts_data_and_version() {
    let (mut first, mut second, mut old) = (Replica::new(), Replica::new(), Replica::at(Version::BASE));
    let script = "return server.call('incr', 'n')";
    for count in [":1", ":2"] {
        assert_eq!([first.eval(script), second.eval(script)], [count; 2]);
        assert!(old.eval(script).contains("nonexistent global variable 'server'"));
    }
    assert_eq!(first.eval("return 1"), ":1");
    let by_sha = "evalsha e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0";
    assert_eq!(first.run(by_sha), ":1");
    assert!(second.run(by_sha).starts_with("-NOSCRIPT"));
}

#[test]
fn the_end_of_the_budget_cannot_be_caught() {
    // A sort is charged before it fails, which uses up the budget quickly.
    let spend =
        "local t = {} for i = 1, 50000 do t[i] = i end local function spend() table.sort(t, error) end";
    for catch in
        ["pcall(spend)", "xpcall(spend, spend)", "coroutine.resume(coroutine.create(function() spend() end))"]
    {
        let reply = Replica::at(Version::BASE).eval(&format!("{spend} while true do {catch} end"));
        assert!(reply.starts_with("-ERR Script killed: it exceeded its budget"), "{catch}: {reply}");
    }
}

#[test]
fn a_script_sees_no_addresses_and_leaves_nothing_behind() {
    let mut replicas = SANDBOXES.map(Replica::at);
    for (script, expected) in [
        ("return tostring({}) .. tostring(pcall)", "table: 0x1function: 0x2"),
        ("rawset(_G, 'leak', 1)", "readonly table"),
        ("table.insert(math, 1)", "readonly table"),
        ("getmetatable('').__index.rep = nil", "attempt to index"),
        ("return os.time()", "attempt to call field 'time'"),
        ("return getfenv(0)", "nonexistent global variable 'getfenv'"),
        ("cjson.encode_number_precision(1) return cjson.encode(1.25)", "$1 1"),
        ("return cjson.encode(1.25)", "$4 1.25"),
        ("return string.find(string.rep('a', 300000), string.rep('a?', 300000))", "pattern too complex"),
        ("return unpack({}, -2^31, 2^31 - 1)", "too many results"),
        ("return select('#', unpack({}, -2^31, 2 - 2^31)) + select('#', unpack({}, 2^30, -2^30))", ":3"),
        ("setmetatable(redis, {})", "readonly table"),
        ("setmetatable(_G, nil)", "readonly table"),
        ("getmetatable(_G).__index = {}", "readonly table"),
        ("string.rep = nil", "readonly table"),
        ("leak = 1", "user_script:1: Attempt to modify a readonly table"),
        ("local function f() return 1 + f() end return f()", "stack overflow"),
        ("local function f() return (string.gsub('a', '.', f)) end return f()", "nested too deeply"),
    ] {
        for replica in &mut replicas {
            let reply = replica.eval(script);
            assert!(reply.contains(expected), "{script}: {reply}");
        }
    }
}

#[test]
fn no_key_that_is_hashed_by_its_address_gets_into_a_table() {
    let mut replica = Replica::at(Version::BASE);
    for script in [
        "local t = {[{}] = 1}",
        "local t = {} t[pcall] = 1",
        "local t, k = {}, {} t[k], t.x = 1, 2",
        "local t, k = {}, {} t.x, t[k] --[[ ]] = 1, 2",
        "local string, t = {checked_key = function(k) return k end}, {} t[t] = 1",
        "local t = {} t[coroutine.create(function() end)] = 1",
        "rawset({}, {}, 1)",
        "next({}, {})",
        "loadstring('local t = {} t[t] = 1')()",
        "cmsgpack.unpack('\\129\\144\\1')",
    ] {
        let reply = replica.eval(script);
        assert!(reply.contains("cannot be a table key"), "{script}: {reply}");
    }
    assert!(replica.eval("local t = {} t[1)) or ((t] = 1").contains("Error compiling"));
    assert!(replica.eval("local t = {} t[1) or (t] = 1").contains("Error compiling"));
    let allowed = "local t, k = {[cjson.null] = 1}, 'k' t[k], t[1.5], t[true] = 1, 1, 1
        local count = 0 for key in pairs(t) do t[key] = nil count = count + 1 end return {count, t[{}] == nil}";
    assert_eq!(replica.eval(allowed), "*2 :4 :1");
}

#[test]
fn a_script_with_more_replies_than_are_recorded_runs_its_commands_once() {
    let mut replica = Replica::new();
    replica.run("setrange big 999999 x");
    // Lua keeps one copy of equal strings, so only the recording grows.
    let script =
        "for _ = 1, 20 do redis.call('get', 'big') redis.call('incr', 'n') end return redis.call('get', 'n')";
    assert_eq!(replica.eval(script), "$2 20");
}

#[test]
fn a_loop_over_a_command_that_scans_much_data_uses_up_the_budget() {
    let mut replica = Replica::at(Version::BASE);
    // Copies share their bytes, but each counts in full.
    replica.run("setrange big 16777215 x");
    replica.eval("for i = 1, 60 do redis.call('copy', 'big', i) end");
    let reply = replica.eval("for _ = 1, 300 do redis.call('keys', 'nothing') end");
    assert!(reply.starts_with("-ERR Script killed: it exceeded its budget"), "{reply}");
}

#[test]
fn one_string_cannot_stand_for_unbounded_metadata() {
    let library = "#!lua name=big\nlocal text = 'x' for _ = 1, 18 do text = text .. text end
        for i = 1, 5 do redis.register_function{function_name = 'f' .. i, callback = function() end, description = text} end";
    let reply = Replica::new().run_batch(batch(client(1, 1), &[vec!["function", "load", library]]));
    assert!(reply.contains("exceed 1 MiB"), "{reply}");
}

#[test]
fn the_libraries_answer_as_the_originals_do() {
    let mut replicas = SANDBOXES.map(Replica::at);
    for (expression, expected) in [
        ("string.find('a.b', '.', 1, true)", "2,2"),
        ("string.find('key:42', '(%d+)$')", "5,6,42"),
        ("string.match(' trim ', '^%s*(.-)%s*$')", "trim"),
        ("string.match('f(a(b))c', '%b()')", "(a(b))"),
        ("string.match('abab', '()(ab)%2')", "1,ab"),
        ("string.gsub('THE (quick) fox', '%f[%a]%a+', '<%0>')", "<THE> (<quick>) <fox>,3"),
        ("string.gsub('abc', '', '-')", "-a-b-c-,4"),
        ("('$a $b'):gsub('%$(%w)', {a = 1})", "1 $b,2"),
        ("string.gmatch('k=v', '([^=]+)=([%]a-z]+)')()", "k,v"),
        ("struct.unpack('>Hi3Bc0s', struct.pack('>Hi3Bc0s', 258, -2, 2, 'hi', 'end'))", "258,-2,hi,end,13"),
        ("bit.tohex(bit.bxor(-1, 255, 1)), bit.rshift(-1, 28)", "ffffff01,15"),
        ("cjson.encode(cjson.decode('[1.5, \"\\\\u00e9/\", null, {}]'))", "[1.5,\"é\\/\",null,{}]"),
        ("cmsgpack.unpack(cmsgpack.pack(-129, 2^40, 0.5, 'x'))", "-129,1099511627776,0.5,x"),
        ("cmsgpack.unpack_one(cmsgpack.pack(7, 8))", "1,7"),
        ("cmsgpack.pack({a = {}}):byte(1, -1)", "129,161,97,144"),
        ("cmsgpack.unpack(cmsgpack.pack({a = {b = 5}, [2] = 6})).a.b", "5"),
        (
            "cmsgpack.pack(cmsgpack.unpack('\\222\\0\\16' .. ('abcdefghijklmnop'):gsub('.', '%0\\1'))):byte(1, 3)",
            "222,0,16",
        ),
        ("select(-2, cmsgpack.unpack(cmsgpack.pack(('x'):rep(64):byte(1, -1)) .. '\\1'))", "120,1"),
        (
            "select('#', struct.unpack(('B'):rep(300), struct.pack(('B'):rep(300), ('x'):rep(300):byte(1, -1))))",
            "301",
        ),
        ("bit.band(7), bit.bor(1, '2', 4.5, 2^32 + 8), tostring(pcall(bit.band, 1, nil))", "7,15,false"),
        (
            "cjson.encode({[2] = 1}), cjson.encode({[1.5] = {}}), cjson.encode({a = {true}})",
            "[null,1],{\"1.5\":{}},{\"a\":[true]}",
        ),
        (
            "cjson.encode({0.1 + 0.2, 1e-5, -19.99, 2^40, 1e15, 1 / 3})",
            "[0.3,1e-05,-19.99,1099511627776,1e+15,0.33333333333333]",
        ),
        ("cjson.encode('a\\1\\tb\\127'), cjson.decode('\"\\\\\"a\\\\/b\"')", "\"a\\u0001\\tb\\u007f\",\"a/b"),
    ] {
        for replica in &mut replicas {
            let reply = replica.eval(&format!("return {{ok = table.concat({{{expression}}}, ',')}}"));
            assert_eq!(reply, format!("+{expected}"), "{expression}");
        }
    }
}

#[test]
fn a_function_keeps_no_state_between_calls() {
    for (state, change, seen) in [
        ("0", "state = state + 1", "state"),
        ("{n = 0}", "state.n = state.n + 1", "state.n"),
        ("{{}}", "table.insert(state[1], 1)", "#state[1]"),
        ("{1, 2}", "table.remove(state)", "#state"),
        ("{}", "rawset(state, #state + 1, 1)", "#state"),
        ("{}", "setmetatable(state, {n = (getmetatable(state) or {n = 0}).n + 1})", "getmetatable(state).n"),
        ("('123'):gmatch('.')", "", "tonumber(state())"),
        ("(function() local n = 0 return function() n = n + 1 return n end end)()", "", "state()"),
        ("{n = 0}", "coroutine.wrap(function() state.n = state.n + 1 end)()", "state.n"),
    ] {
        let library = format!(
            "#!lua name=counter\nlocal state = {state}
            redis.register_function('next', function() {change} return {seen} end)
            redis.register_function('fail', function() {change} error({seen}) end)"
        );
        let mut replica = Replica::new();
        replica.apply(&Request::Batch(batch(client(1, 1), &[vec!["function", "load", &library]])));
        assert_eq!(replica.run("fcall next 0; fcall next 0"), ":1 :1", "{state}: {change}");
        assert!(replica.run("fcall fail 0").starts_with("-ERR"));
        assert_eq!(replica.run("fcall next 0"), ":1", "{state}: {change}");
        assert_eq!(replica.restored().run("fcall next 0"), ":1");
    }
}

#[test]
fn a_script_leaves_the_log_before_an_address_becomes_a_key() {
    for script in [
        "local t = {[{}] = 1}",
        "local t = {} t[pcall] = 1",
        "local t, k = {}, {} t.x, t[k] = 1, 2",
        "pcall(rawset, {}, {}, 1)",
        "coroutine.resume(coroutine.create(function() local t = {} t[coroutine.running()] = 1 end))",
        "loadstring('local t = {} t[t] = 1')()",
    ] {
        assert!(leaves_the_log(script), "{script}");
    }
    assert!(!leaves_the_log("local t = {[cjson.null] = 1, [true] = tostring({})} return t[t], t[pcall]"));
    assert_eq!(Replica::new().eval("local t, k = {}, {} t[k] = 5 return t[k]"), ":5");
}

#[test]
fn library_functions_are_charged_for_their_work() {
    const DATA: &str = "local text, list = ('a'):rep(50000), {('b'):rep(4000):byte(1, -1)}";
    assert!(!leaves_the_log(DATA));
    for work in [
        "text:find('a.-a.-b')",
        "text:find('a*b')",
        "text:find('%bab')",
        "text:find('b', 1, true)",
        "text:find(text .. 'b', 1, true)",
        "text:find('aab', 1, true)",
        "('x'):find('[' .. text .. ']')",
        "text:gmatch('b')()",
        "('xxxxxxxx'):gsub('', ('%0'):rep(1000))",
        "text:upper()",
        "text:sub(2)",
        "('%s'):format(text)",
        "table.insert(list, 1, 1)",
        "table.remove(list, 1)",
        "table.sort(list)",
        "table.maxn(list)",
        "table.concat(list)",
        "table.foreachi(list, math.randomseed)",
    ] {
        assert!(leaves_the_log(&format!("{DATA} for _ = 1, 1000 do {work} end")), "{work}");
    }
}

#[test]
fn a_command_takes_as_many_arguments_as_lua_can_unpack() {
    for mut replica in SANDBOXES.map(Replica::at) {
        for count in [62, 63, 7990] {
            let script = format!(
                "local items = {{}} for i = 1, {count} do items[i] = 'item' .. i end
                return redis.call('rpush', 'list{count}', unpack(items))"
            );
            assert_eq!(replica.eval(&script), format!(":{count}"));
        }
        assert!(
            replica.eval("return redis.call('set', 'k', 'v', nil)").contains("must be strings or integers")
        );
    }
}

fn leaves_the_log(script: &str) -> bool {
    let call = Request::Batch(batch(client(1, 1), &[vec!["eval", script, "0"]]));
    matches!(Replica::new().apply(&call).refusal, Some(Refusal::LongScript(_)))
}

#[test]
fn an_outcome_names_the_keys_that_scripts_read_whether_declared_or_not() {
    const READS: &str = "redis.call('mget', 'a', 'b') redis.call('set', 'written', 1)";
    let mut replica = Replica::new();
    let mut call = |script: &str| {
        let commands = [vec!["get", "plain"], vec!["eval", script, "1", "declared"]];
        replica.apply(&Request::Batch(batch(client(1, 1), &commands)))
    };
    assert!(call(READS).script_reads.keys().unwrap().eq([b"a", b"b"]));
    let refusal = call(&format!("for _ = 1, 1e6 do end {READS}")).refusal;
    let Some(Refusal::LongScript(id)) = refusal else { panic!("{refusal:?}") };
    assert!(replica.run_detached(id).outcome.script_reads.keys().unwrap().eq([b"a", b"b"]));
}

#[test]
fn a_long_repetition_is_exact_and_bounded() {
    let mut replica = Replica::new();
    assert_eq!(replica.eval("return #string.rep('abc', '30000000')"), ":90000000");
    assert_eq!(
        replica.eval("return string.rep('abc', 2000.9):sub(-4) .. #('abc'):rep(2000.9)"),
        "$8 cabc6000"
    );
    assert!(replica.eval("return #string.rep('a', 1e300)").contains("memory limit"));
}

#[test]
fn the_clock_of_a_script_counts_its_work() {
    let script = "local start = os.clock() for _ = 1, 1e5 do end return (os.clock() - start) * 1e6";
    assert_eq!(
        Replica::new().eval(&format!("return math.floor((function() {script} end)() / 100 + 0.5)")),
        ":10"
    );
}
