//! Merges the file, variables and flags, and parses the typed value of each setting.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::PORTS;
use super::error::{Origin, Problem};
use super::preset::{PRESET, Preset, TIMERS};
use super::remembered::Remembered;
use super::startup::SHORT_FLAGS;
use super::table::{self, SECTIONS, Setting};
use super::value::{Kind, SettingValue};
use super::variables::{UnknownVariable, setting_of};

/// The sources of settings.
#[derive(Debug, Clone, Default)]
pub struct Sources {
    /// The configuration file.
    pub file: Option<PathBuf>,
    /// Environment variables. Only those that start with `DROVER_<SECTION>_` are read.
    pub env: Vec<(String, String)>,
    /// Command line values, by setting path (`section.field`).
    pub flags: Vec<(&'static str, String)>,
}

enum Raw<'i> {
    Toml(Spanned<DeValue<'i>>),
    Text(String),
}

impl Raw<'_> {
    /// The value as a flag would give it, unless it is a list.
    fn text(&self) -> Option<String> {
        match self {
            Raw::Text(text) => Some(text.clone()),
            Raw::Toml(value) => match value.as_ref() {
                DeValue::String(text) => Some(text.to_string()),
                DeValue::Integer(n) => i128::from_str_radix(n.as_str(), n.radix()).ok().map(|n| n.to_string()),
                DeValue::Boolean(value) => Some(value.to_string()),
                _ => None,
            },
        }
    }
}

/// The raw values and the problems found so far.
#[derive(Default)]
pub(super) struct Reader<'i> {
    file: Option<(&'i Path, &'i str)>,
    given: BTreeMap<&'static str, Raw<'i>>,
    origins: BTreeMap<String, Origin>,
    problems: Vec<Problem>,
    /// Invalid or missing settings. They hold placeholder values.
    invalid: BTreeSet<&'static str>,
    /// Known settings and sections that closely match an unknown name.
    suggested: BTreeSet<String>,
    /// Required settings that may be missing.
    optional: &'static [&'static str],
    has_syntax_error: bool,
    /// What the sources say, without the timers of a preset.
    remembered: Remembered,
}

impl<'i> Reader<'i> {
    /// Reads the file, if any, then the variables, then the flags. Later sources override earlier ones.
    /// It accepts further sources until [`Reader::close`].
    pub fn open(file: Option<(&'i Path, &'i str)>, sources: &Sources) -> Self {
        let mut reader = Self { file, ..Self::default() };
        reader.read_file();
        reader.read_variables(&sources.env);
        for (path, text) in &sources.flags {
            let flag = table::find(path).map_or_else(|| (*path).to_owned(), Setting::flag);
            reader.set_flag(path, flag, text);
        }
        reader
    }

    /// Adds the settings of the last start that no source has.
    pub fn restore(&mut self, last: &Remembered) {
        for (path, text) in last.iter() {
            match table::find(path) {
                Some(_) if self.is_given(path) => {}
                Some(setting) => self.set_raw(setting.path, Origin::LastStart, Raw::Text(text.to_owned())),
                None => {
                    let message = "this release has no such setting; give all settings, with --listen or --config";
                    let field = path.to_owned();
                    let message = message.to_owned();
                    self.problems.push(Problem { field, origin: Origin::LastStart, message });
                }
            }
        }
    }

    /// Ends the sources. Settings can be parsed from here on.
    pub fn close(&mut self) {
        for setting in table::all() {
            if let Some(text) = self.text(setting.path) {
                self.remembered.insert(setting, text);
            }
        }
        self.apply_preset();
    }

    /// The text of a given setting that has not been parsed yet.
    pub fn text(&self, path: &str) -> Option<String> {
        self.given.get(path)?.text()
    }

    pub fn remembered(&self) -> &Remembered {
        &self.remembered
    }

    /// Gives the timers that no source sets the values and the origin of the preset.
    fn apply_preset(&mut self) {
        let Preset(values) = self.take(PRESET.path);
        for (index, path) in TIMERS.into_iter().enumerate() {
            if self.is_given(path) {
                continue;
            }
            if let Some(values) = values {
                self.set_raw(path, self.origin(PRESET.path), Raw::Text(values[index].to_owned()));
            } else if self.is_invalid(PRESET.path) {
                self.invalid.insert(path);
            }
        }
    }

    /// Overrides a setting with the value of a flag.
    pub fn set_flag(&mut self, path: &'static str, flag: String, text: &str) {
        self.set_raw(path, Origin::Flag(flag), Raw::Text(text.to_owned()));
    }

    /// Whether any source has the setting.
    pub fn is_given(&self, path: &str) -> bool {
        self.origins.contains_key(path)
    }

    /// Accepts placeholders for these required settings.
    pub fn allow_missing(&mut self, paths: &'static [&'static str]) {
        self.optional = paths;
    }

    /// Records a problem with a setting or part of one.
    pub fn refuse(&mut self, field: impl Into<String>, message: impl Into<String>) {
        let field = field.into();
        self.problems.push(Problem { origin: self.origin(&field), field, message: message.into() });
    }

    /// Records a violated constraint between settings, unless one of them is already invalid.
    pub fn refuse_constraint(&mut self, field: &'static str, others: &[&'static str], message: impl Into<String>) {
        if !self.is_invalid(field) && !others.iter().any(|other| self.is_invalid(other)) {
            self.refuse(field, message);
        }
    }

    /// Whether a setting is invalid or missing, and so holds a placeholder.
    pub fn is_invalid(&self, path: &str) -> bool {
        self.invalid.contains(path)
    }

    /// Whether the file, if any, is valid TOML.
    pub fn is_parsed(&self) -> bool {
        !self.has_syntax_error
    }

    pub fn into_problems(self) -> Vec<Problem> {
        self.problems
    }

    /// The source of a setting or part of one.
    pub fn origin(&self, field: &str) -> Origin {
        let mut part = field;
        loop {
            if let Some(origin) = self.origins.get(part) {
                return origin.clone();
            }
            // Fall back to the parent: from `a.b[2].c` to `a.b[2]` to `a.b`.
            match part.rfind(['.', '[']) {
                Some(at) => part = &part[..at],
                None => return Origin::Default,
            }
        }
    }

    /// Parses a setting. If it is invalid, records the problem and returns a placeholder.
    pub fn take<T: SettingValue>(&mut self, path: &'static str) -> T {
        let setting = table::find(path).expect("one macro generates both the table and the callers");
        self.take_valid(setting).unwrap_or_else(|| {
            self.invalid.insert(path);
            placeholder(setting)
        })
    }

    fn take_valid<T: SettingValue>(&mut self, setting: &'static Setting) -> Option<T> {
        let path = setting.path;
        let value = match self.given.remove(path) {
            Some(Raw::Toml(value)) => self.take_toml(path, &value),
            Some(Raw::Text(text)) => self.take_text(path, &text),
            None => match (setting.default, T::ABSENT) {
                (Some(default), _) => self.take_text(path, default),
                (None, Some(absent)) => Some(absent()),
                (None, None) if self.optional.contains(&path) => None,
                (None, None) => {
                    self.report_missing(path);
                    None
                }
            },
        }?;
        match (&setting.range, value.magnitude()) {
            (Some(range), Some(n)) if !range.contains(&n) => {
                self.refuse(path, format!("{} is out of range: {}", unit(n, setting.kind), range_text(setting)));
                None
            }
            _ => Some(value),
        }
    }

    /// Records a missing required setting, unless it appears to be present under a misspelled name.
    pub fn report_missing(&mut self, path: &str) {
        let section = path.split('.').next().unwrap_or(path);
        if self.has_syntax_error || self.suggested.contains(path) || self.suggested.contains(section) {
            return;
        }
        let message = table::find(path).map(missing).unwrap_or_default();
        self.problems.push(Problem { field: path.to_owned(), origin: Origin::Missing, message });
    }

    fn take_text<T: SettingValue>(&mut self, path: &str, text: &str) -> Option<T> {
        let hint = match text.is_empty() && PORTS.iter().any(|port| port.setting == path) {
            true => "; to turn the port off, omit it and pass --listen with all the settings that the node should keep",
            false => "",
        };
        T::from_text(text).map_err(|message| self.refuse(path, format!("{message}{hint}"))).ok()
    }

    fn take_toml<T: SettingValue>(&mut self, path: &str, value: &Spanned<DeValue<'i>>) -> Option<T> {
        self.record_positions(path, value);
        match T::from_toml(value) {
            Ok(value) => Some(value),
            Err(all) => {
                for bad in all {
                    self.refuse_at(&bad.span, &format!("{path}{}", bad.at), bad.message);
                }
                None
            }
        }
    }

    /// Records the file position of each part of a list.
    fn record_positions(&mut self, path: &str, value: &Spanned<DeValue<'i>>) {
        match value.as_ref() {
            DeValue::Array(items) => {
                for (index, item) in items.iter().enumerate() {
                    let path = format!("{path}[{index}]");
                    self.origins.insert(path.clone(), self.file_position(&item.span()));
                    self.record_positions(&path, item);
                }
            }
            DeValue::Table(fields) => {
                for name in fields.keys() {
                    let file_position = self.file_position(&name.span());
                    self.origins.insert(format!("{path}.{}", name.as_ref()), file_position);
                }
            }
            _ => {}
        }
    }

    fn set_raw(&mut self, path: &'static str, origin: Origin, raw: Raw<'i>) {
        self.origins.insert(path.to_owned(), origin);
        self.given.insert(path, raw);
    }

    fn read_file(&mut self) {
        let Some((_, text)) = self.file else { return };
        let root = match DeTable::parse(text) {
            Ok(root) => root.into_inner(),
            Err(error) => {
                self.has_syntax_error = true;
                self.refuse_at(&error.span().unwrap_or(0..0), "", error.message().to_owned());
                return;
            }
        };
        for (name, value) in root {
            let known = SECTIONS.iter().find(|section| section.name == name.as_ref());
            let span = value.span();
            match (known, value.into_inner()) {
                (Some(section), DeValue::Table(fields)) => self.read_section(section, fields),
                (Some(section), other) => {
                    self.suggested.insert(section.name.to_owned());
                    let message = format!("expected a section [{}], found {}", name.as_ref(), other.type_str());
                    self.refuse_at(&span, name.as_ref(), message);
                }
                (None, _) => {
                    let near = nearest(name.as_ref(), SECTIONS.iter().map(|section| section.name));
                    self.suggested.extend(near.map(str::to_owned));
                    self.refuse_at(&name.span(), name.as_ref(), unknown("section", name.as_ref(), near));
                }
            }
        }
    }

    fn read_section(&mut self, section: &'static table::Section, fields: DeTable<'i>) {
        for (name, value) in fields {
            let known = section.settings.iter().find(|setting| setting.section_and_field().1 == name.as_ref());
            match known {
                Some(setting) => {
                    let origin = self.file_position(&name.span());
                    self.set_raw(setting.path, origin, Raw::Toml(value));
                }
                None => {
                    let names = section.settings.iter().map(|setting| setting.section_and_field().1);
                    let near = nearest(name.as_ref(), names);
                    self.suggested.extend(near.map(|near| format!("{}.{near}", section.name)));
                    let message = unknown("setting", name.as_ref(), near);
                    self.refuse_at(&name.span(), &format!("{}.{}", section.name, name.as_ref()), message);
                }
            }
        }
    }

    fn read_variables(&mut self, env: &[(String, String)]) {
        for (variable, text) in env {
            let origin = Origin::Variable(variable.clone());
            if let Some(setting) = setting_of(variable) {
                self.set_raw(setting.path, origin, Raw::Text(text.clone()));
            } else if let Some(UnknownVariable { is_error: true, message, suggested }) =
                UnknownVariable::of(variable, text)
            {
                self.suggested.extend(suggested.map(|setting| setting.path.to_owned()));
                self.problems.push(Problem { field: String::new(), origin, message });
            }
        }
    }

    fn refuse_at(&mut self, span: &Range<usize>, field: &str, message: String) {
        let origin = self.file_position(span);
        self.problems.push(Problem { field: field.to_owned(), origin, message });
    }

    fn file_position(&self, span: &Range<usize>) -> Origin {
        let Some((path, text)) = self.file else { return Origin::Default };
        let before = text.get(..span.start).unwrap_or(text);
        let line_start = before.rfind('\n').map_or(0, |at| at + 1);
        Origin::File {
            path: path.to_owned(),
            line: before.matches('\n').count() + 1,
            column: before[line_start..].chars().count() + 1,
        }
    }
}

/// Explains how to supply a missing setting.
fn missing(setting: &Setting) -> String {
    let (section, field) = setting.section_and_field();
    let short = SHORT_FLAGS.iter().find(|flag| flag.path == setting.path);
    let short = short.map(|flag| format!("--{} or ", flag.name)).unwrap_or_default();
    format!(
        "set {field} in section [{section}] of the file, set the variable {}, or pass {short}--{}",
        setting.variable(),
        setting.flag()
    )
}

/// A valid substitute value, so that validation of the other settings can continue.
fn placeholder<T: SettingValue>(setting: &Setting) -> T {
    let default = || T::from_text(setting.default?).ok();
    let example = || T::from_toml(&DeValue::parse(setting.example?).ok()?).ok();
    T::ABSENT.map(|absent| absent()).or_else(default).or_else(example).expect("every required setting has an example")
}

/// The known name closest to `name`, if it is close enough to suggest a typo.
pub(super) fn nearest<'n>(name: &str, known: impl Iterator<Item = &'n str>) -> Option<&'n str> {
    let (distance, other) = known.map(|other| (strsim::levenshtein(name, other), other)).min()?;
    (distance <= 1 + name.len() / 4).then_some(other)
}

/// The message for an unknown name, with a suggestion if there is one.
pub(super) fn unknown(what: &str, name: &str, nearest: Option<&str>) -> String {
    match nearest {
        Some(other) => format!("there is no {what} {name}; did you mean {other}?"),
        None => format!("there is no {what} {name}"),
    }
}

/// Formats a number with the unit of its kind.
pub(super) fn unit(n: u64, kind: Kind) -> String {
    const DAY_MS: u64 = 86_400_000;
    match kind {
        Kind::Size if n == 1 => "1 byte".to_owned(),
        Kind::Size => [(30, "GiB"), (20, "MiB"), (10, "KiB")]
            .into_iter()
            .find(|&(shift, _)| n >= 1 << shift && n.trailing_zeros() >= shift)
            .map_or_else(|| format!("{n} bytes"), |(shift, unit)| format!("{}{unit}", n >> shift)),
        // humantime would print months and years, which are not whole days.
        Kind::Duration if n > 30 * DAY_MS && n.is_multiple_of(DAY_MS) => format!("{}days", n / DAY_MS),
        Kind::Duration => humantime::format_duration(std::time::Duration::from_millis(n)).to_string(),
        _ => n.to_string(),
    }
}

/// Formats the allowed range of a setting.
pub(super) fn range_text(setting: &Setting) -> String {
    let Some(range) = &setting.range else { return String::new() };
    let low = unit(*range.start(), setting.kind);
    let high = unit(*range.end(), setting.kind);
    match *range.end() {
        n if n >= u64::MAX / 2 => format!("at least {low}"),
        _ => format!("{low} to {high}"),
    }
}
