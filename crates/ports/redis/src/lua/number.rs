//! Numbers as C prints and truncates them.

/// The significant digits that Lua 5.1 prints.
pub const LUA_DIGITS: usize = 14;

/// C's `%.{digits}g`.
pub fn format(number: f64, digits: usize) -> String {
    if !number.is_finite() {
        let sign = if number.is_sign_negative() { "-" } else { "" };
        return format!("{sign}{}", if number.is_nan() { "nan" } else { "inf" });
    }
    if let Some(integer) = exact_integer(number).filter(|n| (1..10u64.pow(digits as u32)).contains(&n.unsigned_abs())) {
        return integer.to_string();
    }
    drover_resp::format_significant(number, digits)
}

/// Converts as a C cast does on x86-64, which gives the lowest integer for any number that is out of range.
pub fn truncate(number: f64) -> i64 {
    if number < i64::MAX as f64 { number as i64 } else { i64::MIN }
}

pub fn exact_integer(number: f64) -> Option<i64> {
    Some(truncate(number)).filter(|integer| *integer as f64 == number)
}

/// Lua has one type of number, which mlua shows as two.
pub fn of(value: &mlua::Value) -> Option<f64> {
    value.as_number().or(value.as_integer().map(|integer| integer as f64))
}

/// Replaces Luau's `char* luai_num2str(char*, double)`, which prints up to 17 digits. Scripts build keys and values with
/// `..`, and no hook reaches that operator. The original is alone in its object file, so the linker leaves it out. The
/// prelude checks that it did.
///
/// # Safety
/// `buffer` must have space for 48 bytes, which is Luau's `LUAI_MAXNUM2STR`.
#[unsafe(export_name = "_Z12luai_num2strPcd")]
unsafe extern "C" fn print_for_luau(buffer: *mut u8, number: f64) -> *mut u8 {
    let text = format(number, LUA_DIGITS);
    // SAFETY: the longest text, such as -1.2345678901234e-308, has 21 bytes.
    unsafe {
        buffer.copy_from_nonoverlapping(text.as_ptr(), text.len());
        buffer.add(text.len())
    }
}
