//! `bit`: LuaBitOp's operations on signed 32-bit integers.

use mlua::{Result, Variadic};

use crate::lua::native::Library;

type Operation = fn(i32, i32) -> i32;

pub fn define(library: &Library<'_>) -> Result<()> {
    library.add("tobit", |_, _, x| Ok(bits(x)))?;
    library.add("bnot", |_, _, x| Ok(!bits(x)))?;
    library.add("bswap", |_, _, x| Ok(bits(x).swap_bytes()))?;
    let folds: [(_, Operation); _] = [("band", |x, y| x & y), ("bor", |x, y| x | y), ("bxor", |x, y| x ^ y)];
    for (name, fold) in folds {
        library
            .add(name, move |_, _, (x, rest): (_, Variadic<_>)| Ok(rest.into_iter().map(bits).fold(bits(x), fold)))?;
    }
    let shifts: [(_, Operation); _] = [
        ("lshift", |x, n| x << n),
        ("rshift", |x, n| (x.cast_unsigned() >> n).cast_signed()),
        ("arshift", |x, n| x >> n),
        ("rol", |x, n| x.rotate_left(n.cast_unsigned())),
        ("ror", |x, n| x.rotate_right(n.cast_unsigned())),
    ];
    for (name, shift) in shifts {
        library.add(name, move |_, _, (x, n)| Ok(shift(bits(x), bits(n) & 31)))?;
    }
    library.add("tohex", |_, _, (x, digits): (_, Option<_>)| {
        let digits = digits.map_or(8, bits);
        let text = format!("{:08x}", bits(x)).split_off(8 - digits.unsigned_abs().min(8) as usize);
        Ok(if digits < 0 { text.to_uppercase() } else { text })
    })
}

/// The addition rounds the number, and leaves it modulo 2³² in the low bits of the mantissa.
fn bits(number: f64) -> i32 {
    (number + (3u64 << 51) as f64).to_bits() as i32
}
