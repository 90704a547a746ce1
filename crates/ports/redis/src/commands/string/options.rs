//! The options of `SET` and `GETEX`.

use crate::args::parse_integer;
use crate::commands::key::{Unit, invalid_time};
use crate::{Args, Error, Result};

#[derive(Default)]
pub(super) struct Options<'a> {
    /// `XX` or `NX`.
    pub must_exist: Option<bool>,
    pub returns_old: bool,
    pub expiry: Option<Expiry<'a>>,
}

#[derive(Clone, Copy)]
pub(super) enum Expiry<'a> {
    Keep,
    Never,
    /// The number is parsed late, because Redis reports other errors first.
    Time(Unit, &'a [u8]),
}

impl<'a> Options<'a> {
    /// An option may be repeated, but not combined with one of its alternatives.
    pub fn parse(mut args: Args<'a>, command: &str) -> Result<Self> {
        let mut options = Self::default();
        let mut expiry_word = None;
        let is_set = command == "set";
        while let Some(word) = args.word() {
            match word.as_str() {
                "nx" if is_set && options.must_exist != Some(true) => options.must_exist = Some(false),
                "xx" if is_set && options.must_exist != Some(false) => options.must_exist = Some(true),
                "get" if is_set => options.returns_old = true,
                _ if *expiry_word.get_or_insert_with(|| word.clone()) != word => return Err(Error::SYNTAX),
                "keepttl" if is_set => options.expiry = Some(Expiry::Keep),
                "persist" if !is_set => options.expiry = Some(Expiry::Never),
                "ex" => options.expiry = Some(Expiry::Time(Unit::Ex, args.next()?)),
                "px" => options.expiry = Some(Expiry::Time(Unit::Px, args.next()?)),
                "exat" => options.expiry = Some(Expiry::Time(Unit::ExAt, args.next()?)),
                "pxat" => options.expiry = Some(Expiry::Time(Unit::PxAt, args.next()?)),
                _ => return Err(Error::SYNTAX),
            }
        }
        Ok(options)
    }
}

impl Expiry<'_> {
    /// The Unix time in milliseconds, if the option names one.
    pub fn resolve(self, now_ms: i64, command: &str) -> Result<Option<u64>> {
        let Self::Time(unit, number) = self else { return Ok(None) };
        let number = parse_integer(number).ok_or(Error::NOT_INTEGER)?;
        let at = unit.unix_ms(number, now_ms).filter(|_| number > 0).ok_or_else(|| invalid_time(command))?;
        Ok(Some(at.unsigned_abs()))
    }
}
