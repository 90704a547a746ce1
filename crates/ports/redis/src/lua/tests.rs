//! The language, the limits and the isolation of runs.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use drover_resp::Reply;

use crate::lua::limits::{Limits, Meter, TICK, cpu_time};
use crate::lua::{Abort, STACK_BYTES, Sandbox};

const AMPLE: Duration = Duration::from_secs(60);

fn with_sandbox(cpu_limit: Duration, test: fn(&mut Sandbox)) {
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
    thread.spawn(move || test(&mut Sandbox::new(cpu_limit))).unwrap().join().unwrap();
}

fn run(sandbox: &mut Sandbox, script: &str) -> Result<Reply, Abort> {
    sandbox.run(script.as_bytes(), &[], &[], &mut |command, _| {
        assert_ne!(command[0], "survived", "{script}");
        (command[0] != "fatal").then(|| command.last().cloned().into())
    })
}

fn error(sandbox: &mut Sandbox, script: &str) -> String {
    match run(sandbox, script) {
        Ok(Reply::Error(message)) => String::from_utf8_lossy(&message).into_owned(),
        other => panic!("{script}: {other:?}"),
    }
}

fn assert_aborts(sandbox: &mut Sandbox, body: &str, abort: Abort) {
    for call in ["f()", "pcall(pcall, f)", "xpcall(f, type)", "xpcall(error, f)"] {
        let script = format!("local function f() {body} end {call} redis.call('survived')");
        assert_eq!(run(sandbox, &script), Err(abort.clone()), "{script}");
    }
    assert_eq!(run(sandbox, "return 1"), Ok(Reply::Integer(1)));
}

fn show(reply: &Reply) -> String {
    let escape = |byte: &u8| if (32..127).contains(byte) { char::from(*byte).into() } else { format!("<{byte:02x}>") };
    let text = |bytes: &[u8]| bytes.iter().map(escape).collect::<String>();
    match reply {
        Reply::Null => "nil".to_owned(),
        Reply::Integer(integer) => integer.to_string(),
        Reply::Bulk(bytes) => format!("\"{}\"", text(bytes)),
        Reply::Simple(line) => format!("+{}", text(line)),
        Reply::Error(line) => format!("-{}", text(line)),
        Reply::Array(items) => format!("[{}]", items.iter().map(show).collect::<Vec<_>>().join(", ")),
        other => format!("{other:?}"),
    }
}

/// Each case is a script, and the reply of Redis 7.0.15 on x86-64.
#[test]
fn scripts_give_the_same_replies_as_in_redis() {
    with_sandbox(AMPLE, |sandbox| {
        let differences = include_str!("golden.txt").trim_end().split("\n\n").filter_map(|case| {
            let (script, expected) = case.split_once('\n').unwrap();
            let found = show(&run(sandbox, script).unwrap());
            (found != expected).then(|| format!("{case}\n{found}\n\n"))
        });
        let differences: String = differences.collect();
        assert!(differences.is_empty(), "{differences}");
    });
}

#[test]
fn no_script_outlasts_its_cpu_time() {
    const LIMIT: Duration = Duration::from_millis(30);
    with_sandbox(LIMIT, |sandbox| {
        for body in [
            "while true do end",
            "while true do pcall(redis.call, 'ping') end",
            "local t, s = {}, ('1'):rep(1e6) for i = 1, 9999 do t[i] = s end math.max(unpack(t))",
            "struct.size(('x'):rep(3e7))",
            "for _ in type, 1 do end",
            "string.rep('a', 100):find(string.rep('a*', 50) .. 'b')",
            "local t, s = {}, ('a'):rep(1e6) local u = {s .. 1, s .. 2} for i = 1, 1e4 do t[i] = u[i % 2 + 1] end table.sort(t)",
            "local t = {} for i = 1, 1e4 do t[i] = -i end while true do table.sort(t) end",
            "local t = {} for i = 1, 99 do t[i] = t end cmsgpack.pack(t)",
            "local t = {} for i = 1, 99 do t = {t, t} end cjson.encode(t)",
        ] {
            assert_aborts(sandbox, body, Abort::Time(LIMIT));
        }
    });
}

fn meter(cpu: Duration) -> Meter {
    Meter::new(Limits { cpu, heap_bytes: 0, is_killed: Default::default() })
}

#[test]
fn commands_do_not_count_against_the_cpu_time() {
    let meter = meter(TICK);
    for _ in 0..3 {
        meter.check().unwrap();
        let until = cpu_time() + TICK;
        meter.exclude(|| while cpu_time() < until {});
        std::thread::sleep(TICK);
    }
}

#[test]
fn a_loop_is_not_interrupted_in_each_iteration() {
    let lua = mlua::Lua::new();
    let checks = Rc::new(Cell::new(0));
    let counted = Rc::clone(&checks);
    let count = move || {
        counted.update(|count| count + 1);
        Ok(())
    };
    meter(AMPLE).interrupt(&lua, count).unwrap();
    lua.load("for i = 1, 1e6 do end").exec().unwrap();
    assert!((1..1000).contains(&checks.get()));
}

#[test]
fn a_script_cannot_catch_a_limit() {
    with_sandbox(AMPLE, |sandbox| {
        let shared = "local t, s = {}, ('a'):rep(1e6) for i = 1, 999 do t[i] = s end";
        for (body, abort) in [
            ("string.rep('a', 1e8)", Abort::Memory),
            ("string.rep('aa', 1e9)", Abort::Memory),
            (&format!("{shared} table.concat(t)"), Abort::Memory),
            (&format!("{shared} cmsgpack.pack(t)"), Abort::Memory),
            (&format!("{shared} struct.pack(('s'):rep(999), unpack(t))"), Abort::Memory),
            (&format!("{shared} redis.pcall(unpack(t))"), Abort::Memory),
            ("f()", Abort::Depth),
            ("pcall(f)", Abort::Depth),
            ("string.gsub('a', 'a', f)", Abort::Depth),
            ("cmsgpack.unpack(string.rep('\\145', 1e4))", Abort::Depth),
            ("string.rep('a', 1e5):find('[' .. string.rep('b', 1e5) .. 'a]*')", Abort::Pattern),
            ("string.rep('a', 999):find(string.rep('a?', 999))", Abort::Pattern),
            ("redis.pcall('fatal')", Abort::Host),
        ] {
            assert_aborts(sandbox, body, abort);
        }
        assert_eq!(run(sandbox, &format!("{shared} return t")), Err(Abort::Memory));
        let fill = "local t pcall(function() while true do t = {t, 1, 2, 3, 4, 5, 6, 7, 8, 9} end end) return 1";
        assert_eq!(run(sandbox, fill), Err(Abort::Memory));
    });
}

#[test]
fn a_run_leaves_nothing_for_the_next() {
    with_sandbox(AMPLE, |sandbox| {
        let script = "
            local seen = {[KEYS] = true, [ARGV] = true}
            local function visit(value)
                if type(value) ~= 'table' or seen[value] then return end
                seen[value] = true
                assert(not pcall(rawset, value, 'x', 1) and not pcall(setmetatable, value, {}))
                for _, child in pairs(value) do visit(child) visit(getmetatable(child)) end
            end
            visit(_G)
            assert(seen[string] and seen[getmetatable('')] and #KEYS == 0 and cjson.encode(0.25) == '0.25')
            KEYS[1] = cjson.encode_number_precision(1)
            redis.setresp(3)
            return true";
        for _ in 0..2 {
            assert_eq!(run(sandbox, script), Ok(Reply::Boolean(true)));
            assert_eq!(run(sandbox, "return true"), Ok(Reply::Integer(1)));
        }
        for name in "load loadstring require os io debug print getfenv setfenv newproxy coroutine".split(' ') {
            assert!(error(sandbox, &format!("return {name}")).contains("nonexistent global"));
        }
    });
}

#[test]
fn bytecode_and_deep_or_long_sources_are_refused() {
    with_sandbox(AMPLE, |sandbox| {
        assert!(sandbox.validate(&crate::lua::source::compile(b"return 1").unwrap()).unwrap().is_err());
        for piece in ["(", "{", "a.", "a+", "a..", "not ", "function() return "] {
            assert!(error(sandbox, &format!("return {}a", piece.repeat(9999))).starts_with("ERR Error compiling"));
        }
        assert!(error(sandbox, &" ".repeat(1 << 20)).contains("longer than 256 KiB"));
    });
}
