//! `math.random` on POSIX's `lrand48`, so that a seed gives the same numbers as in Redis.

use mlua::{Error, Result};

use crate::lua::native::Library;
use crate::lua::number::truncate;

const MAX: u64 = i32::MAX as u64;

pub fn define(library: &Library<'_>) -> Result<()> {
    library.add("randomseed", |_, state, seed| {
        state.random.set(u64::from(truncate(seed) as u32) << 16 | 0x330e);
        Ok(())
    })?;
    library.add("random", |_, state, bounds: (Option<f64>, Option<f64>)| {
        state.random.update(|x| x.wrapping_mul(0x5_deec_e66d).wrapping_add(11) % (1 << 48));
        let fraction = ((state.random.get() >> 17) % MAX) as f64 / MAX as f64;
        let (position, bounds) = match bounds {
            (None, _) => return Ok(fraction),
            (Some(high), None) => (1, [1.0, high]),
            (Some(low), Some(high)) => (2, [low, high]),
        };
        match bounds.map(|bound| f64::from(truncate(bound) as i32)) {
            [low, high] if low <= high => Ok((fraction * (high - low + 1.0)).floor() + low),
            _ => Err(Error::runtime(format!("bad argument #{position} to 'random' (interval is empty)"))),
        }
    })
}
