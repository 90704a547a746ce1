-- Builds the globals of scripts. Nothing of Luau's own environment is reachable unless it is listed here.
local native, bit, cjson, cmsgpack, struct, random = ...

assert(tonumber("0.1") + 0.2 .. "" == "0.3", "the linker did not replace Luau's formatting of numbers")

local function pick(from, names, into)
    for name in string.gmatch(names, "%S+") do
        into[name] = assert(from[name], name)
    end
    return into
end

local globals = pick(_G, "assert error getmetatable ipairs next pairs rawequal rawget rawset select setmetatable \z
    tonumber tostring type unpack", { _VERSION = "Lua 5.1", bit = bit, cjson = cjson, cmsgpack = cmsgpack, struct = struct })

-- Errors. Each one passes through native.caught, which stops the run if it is a limit.

local function finish(handler, ok, ...)
    if ok then
        return true, ...
    end
    return false, (handler(native.caught((...))))
end

local function unwrap(err)
    return type(err) == "table" and type(err.err) == "string" and err.err or err
end

function globals.pcall(...)
    return finish(unwrap, pcall(...))
end

function globals.xpcall(body, handler)
    return finish(function(err)
        return select(2, finish(unwrap, pcall(handler, err)))
    end, pcall(body))
end

-- Luau can interrupt a match only between its steps. One step can compare the whole pattern with each byte of the text:
-- quickly in a plain search, and slowly for a set of characters.
local function bounded(match)
    return function(text, pattern, ...)
        if type(text) == "string" and type(pattern) == "string" then
            local cost = #text * #pattern
            if cost > 2 ^ 34 or cost > 2 ^ 28 and string.find(pattern, "[", 1, true) then
                error("pattern too complex")
            end
        end
        return match(text, pattern, ...)
    end
end

-- Lua 5.1 takes a start beyond the end of the text as its end.
local function clamped(match)
    return function(text, pattern, start, plain)
        return match(text, pattern, start and math.min(start, string.len(text) + 1), plain)
    end
end

globals.string = pick(string, "byte char format len lower rep reverse sub upper", {
    find = bounded(clamped(string.find)),
    match = bounded(clamped(string.match)),
    gfind = bounded(string.gmatch),
    gmatch = bounded(string.gmatch),
    gsub = bounded(string.gsub),
})

globals.table = pick(table, "concat getn insert maxn remove", {})

-- Only a callback that is written in Lua can be interrupted.
for name, each in pick(table, "foreach foreachi", {}) do
    globals.table[name] = function(list, visit)
        return each(list, function(key, value) return visit(key, value) end)
    end
end

-- Luau's own comparison is several times faster, but cannot be interrupted. It therefore gets only lists that it sorts
-- in a fraction of a second: up to 16 MiB of numbers or of strings, at 64 more bytes for each.
local function sorts_quickly(list)
    local kind, bytes = type(rawget(list, 1)), 0
    for index = 1, rawlen(list) do
        local value = rawget(list, index)
        bytes += type(value) == "string" and 64 + #value or 64
        if type(value) ~= kind or bytes > 2 ^ 24 then
            return false
        end
    end
    return kind == "number" or kind == "string"
end

function globals.table.sort(list, less)
    if not less and type(list) == "table" and sorts_quickly(list) then
        return table.sort(list)
    end
    table.sort(list, less and function(a, b) return less(a, b) end or function(a, b) return a < b end)
end

globals.math = pick(math, "abs acos asin atan atan2 ceil cos cosh deg exp floor fmod frexp huge ldexp log10 max min \z
    modf pi pow rad sin sinh sqrt tan tanh", random)
globals.math.mod = math.fmod

-- Lua 5.1 ignores a base.
function globals.math.log(x)
    return math.log(x)
end

-- These parse any number of strings as numbers in one step. Parsing them here first lets the time limit apply.
for library, names in { [globals.math] = "max min", [globals.string] = "char format", [bit] = "band bor bxor" } do
    for name, variadic in pick(library, names, {}) do
        library[name] = function(...)
            if select("#", ...) > 8 then
                for _, value in { ... } do
                    tonumber(value)
                end
            end
            return variadic(...)
        end
    end
end

-- The `redis` library.

local redis = {
    LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
    REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
    REDIS_VERSION = "7.0.15", REDIS_VERSION_NUM = 0x07000f,
}
globals.redis = redis

-- Runs a command for the current script.
local command

local function check(condition, message)
    if not condition then
        error({ err = "ERR " .. message })
    end
end

function redis.pcall(...)
    return command(...)
end

function redis.call(...)
    local reply = command(...)
    if type(reply) == "table" and reply.err then
        error(reply)
    end
    return reply
end

function redis.status_reply(...)
    if select("#", ...) ~= 1 or type(...) ~= "string" then
        return { err = "ERR wrong number or type of arguments" }
    end
    return { ok = ... }
end

function redis.error_reply(...)
    local status = redis.status_reply(...)
    local text = string.gsub(status.ok or status.err, "^%-", "")
    return { err = string.find(text, " ", 1, true) and text or "ERR " .. text }
end

function redis.sha1hex(...)
    check(select("#", ...) == 1, "wrong number of arguments")
    return native.sha1hex((type(...) == "string" or type(...) == "number") and ... or "")
end

function redis.setresp(...)
    check(select("#", ...) == 1, "redis.setresp() requires one argument.")
    check(tonumber(...) == 2 or tonumber(...) == 3, "RESP version must be 2 or 3.")
    native.set_resp3(tonumber(...) == 3)
end

-- The message is discarded, because a node's log never contains values.
function redis.log(level, ...)
    check(select("#", ...) > 0, "redis.log() requires two arguments or more.")
    check(tonumber(level), "First argument must be a number (log level).")
    check(tonumber(level) >= redis.LOG_DEBUG and tonumber(level) <= redis.LOG_WARNING, "Invalid debug level.")
end

-- Every write is replicated, as its effect.
function redis.replicate_commands()
    return true
end

function redis.set_repl(...)
    check(select("#", ...) == 1, "redis.set_repl() requires two arguments.")
end

-- Seals the environment. The sandbox freezes `globals` itself, after it sets KEYS and ARGV.

for _, value in globals do
    if type(value) == "table" then
        table.freeze(value)
    end
end
getmetatable("").__index = globals.string
table.freeze(getmetatable(""))
globals._G = globals
setmetatable(globals, table.freeze({
    __index = function(_, name)
        error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
    end,
}))

local line

local function locate(err)
    line = native.line()
    return err
end

-- Returns the script's result, or an error reply and its line.
local function run(script, host)
    command, line = host, nil
    local ok, result = xpcall(script, locate)
    if ok then
        return result
    end
    local err = native.caught(result)
    if type(err) == "table" then
        err = rawget(err, "err")
        return { err = type(err) == "string" and err or "ERR unknown error" }, line
    end
    -- Redis capitalizes this message.
    return { err = "ERR " .. string.gsub(tostring(err), "attempt( to modify a readonly table)$", "Attempt%1") }, line
end

return globals, run
