//! Finds the header below any title, and the key and value columns in it.

use super::delimiter;
use super::split::Record;
use crate::item::{Items, refused};
use crate::layout::same_name;
use crate::{Column, Error, Layout, expiry, names};

/// The indexes of the cells with this name. An exact match hides those that differ in case.
fn named(record: &Record, name: &str) -> Vec<usize> {
    let matching = |matches: &dyn Fn(&str) -> bool| -> Vec<usize> {
        (0..record.cells.len()).filter(|&at| std::str::from_utf8(&record.cells[at]).is_ok_and(matches)).collect()
    };
    let exact = matching(&|cell| cell == name);
    if exact.is_empty() { matching(&|cell| same_name(cell, name)) } else { exact }
}

fn given_names(layout: &Layout) -> Vec<&str> {
    let names = [&layout.key, &layout.value].into_iter().filter_map(|column| match column {
        Some(Column::Named(name)) => Some(name.as_str()),
        _ => None,
    });
    names.collect()
}

/// Whether the record has the names that the user gave, or else `key` and `value`.
pub fn has_names(record: &Record, layout: &Layout) -> bool {
    let given = given_names(layout);
    let names = if given.is_empty() { layout.names().to_vec() } else { given };
    names.iter().all(|name| !named(record, name).is_empty())
}

/// The index of the header among the first records, which start with one that is not blank.
pub fn locate(records: &[Record], layout: &Layout, items: &mut Items) -> Result<usize, Error> {
    let by_names = records.iter().position(|record| has_names(record, layout));
    let first_wide = records.iter().position(|record| record.width() > 1);
    let below_title = (1..records.len()).find(|&at| {
        records[at - 1].is_blank() && records[..at].iter().all(|above| above.width() < records[at].width())
    });
    let (at, is_certain) = match (by_names, first_wide) {
        // The names are data in a table that has already begun.
        (Some(at @ 2..), Some(0))
            if given_names(layout).is_empty()
                && records[..at]
                    .iter()
                    .all(|record| record.cells.len() == records[at].cells.len() && !record.is_blank()) =>
        {
            items.warn(records[at].line, "this is read as a row; pass --skip-lines if it is the header");
            return Ok(0);
        }
        (Some(at), _) => (at, by_names == first_wide || !given_names(layout).is_empty()),
        (None, Some(1..)) if below_title.is_some() => (below_title.unwrap_or(0), false),
        (None, Some(at @ (0 | 1))) if records[0].cells.len() > 1 && (at == 1 || may_start_with_title(records)) => {
            items.warn(records[0].line, "this is read as the header; pass --skip-lines if it is a title");
            return Ok(0);
        }
        (None, at) => (at.unwrap_or(0), false),
    };
    if at == 0 {
        return Ok(0);
    }
    let first = records[0].line;
    let line = records[at].line;
    // Two rows with several cells may be a header and its data.
    let follows_title =
        records[at - 1].is_blank() && records[..at].iter().filter(|record| record.width() > 1).count() < 2;
    if !is_certain && !follows_title {
        let near = first - 1;
        let far = line - 1;
        let why =
            format!("the header is either here or on line {line}; pass --skip-lines {near} or --skip-lines {far}");
        return Err(refused(first, why));
    }
    items.warn(line, "this is read as the header, and the lines above it are skipped; --skip-lines chooses another");
    Ok(at)
}

/// Whether the first record resembles a comment or prose, or the second is blank or names a column of numbers.
fn may_start_with_title(records: &[Record]) -> bool {
    let [first, second, rest @ ..] = records else { return false };
    let starts = |record: &Record, at: usize, bytes: &[u8]| {
        record.cells.get(at).and_then(|cell| cell.first()).is_some_and(|byte| bytes.contains(byte))
    };
    let has_number = |record: &Record| starts(record, 1, b"-0123456789");
    second.is_blank()
        || (starts(first, 0, b"#") && first.cells[0].len() > 1)
        || (starts(first, 1, b" ") && !starts(second, 1, b" "))
        || (second.width() > 1 && !has_number(second) && !rest.is_empty() && rest.iter().all(has_number))
}

/// Warns if the header suggests other columns than those taken by position.
pub fn warn_of_columns(header: &Record, [key, value]: [usize; 2], layout: &Layout, items: &mut Items) {
    let is_ignored = |name| named(header, name).iter().any(|&at| at != key && at != value);
    if layout.value.is_none() && is_ignored("value") {
        items
            .warn(header.line, "the value is column 2, not the column named value; pass --value-column value for that");
    }
    if layout.key.is_none() && is_ignored("key") {
        items.warn(header.line, "the key is column 1, not the column named key; pass --key-column key for that");
    } else if layout.key.is_none() && header.width() > 2 && header.cells[key].is_empty() {
        let why = "the key is the unnamed first column, which may be a row index; pass --key-column and \
                   --value-column, or export from pandas with index=False";
        items.warn(header.line, why);
    }
    let is_identifier =
        |at: usize| header.cells.get(at).is_some_and(|cell| std::str::from_utf8(cell).is_ok_and(names::is_identifier));
    if !layout.has_columns() && is_identifier(value) && !is_identifier(key) {
        items.warn(header.line, "the key is column 1, but column 2 is named like one; --key-column chooses");
    }
}

/// The indexes and names of the other columns that hold expiry times.
pub fn expiry_columns(header: &Record, columns: [usize; 2]) -> Vec<(usize, String)> {
    let names = header.cells.iter().map(|cell| String::from_utf8_lossy(cell).into_owned()).enumerate();
    names.filter(|(at, name)| !columns.contains(at) && expiry::is_name(name)).collect()
}

/// The indexes of the key and value columns.
pub fn columns(header: Option<&Record>, layout: &Layout) -> Result<[usize; 2], Error> {
    let [key_name, value_name] = layout.names();
    let key = find(header, layout.key.as_ref(), key_name)?;
    let value = find(header, layout.value.as_ref(), value_name)?;
    match (header, &layout.key, &layout.value, key, value) {
        (Some(header), None, None, Some(1), None) | (Some(header), None, None, None, Some(0)) => Err(refused(
            header.line,
            "the header names only one of key and value, in the other's column; pass --key-column and --value-column",
        )),
        // A default name does not move a column onto the one that the user chose for the other.
        (_, Some(_), None, Some(key), Some(value)) if key == value => Ok([key, 1]),
        (_, None, Some(_), Some(key), Some(value)) if key == value => Ok([0, value]),
        (Some(header), Some(_), None, Some(key), Some(value)) if key != 1 && value != 1 => {
            Err(refused(header.line, "the value is either column 2 or the column of that name; pass --value-column"))
        }
        (Some(header), None, Some(_), Some(key), Some(value)) if key != 0 && value != 0 => {
            Err(refused(header.line, "the key is either column 1 or the column of that name; pass --key-column"))
        }
        // One name alone is too weak to override the positions.
        (_, None, None, None, _) | (_, None, None, _, None) => Ok([0, 1]),
        _ => Ok([key.unwrap_or(0), value.unwrap_or(1)]),
    }
}

fn find(header: Option<&Record>, column: Option<&Column>, name: &str) -> Result<Option<usize>, Error> {
    let header = match (column, header) {
        (Some(Column::At(at)), _) => return Ok(Some(at.get() - 1)),
        (_, Some(header)) => header,
        (None, None) => return Ok(None),
        (Some(_), None) => {
            return Err(Error::NoColumn(format!("column {name:?} is given by name, which requires --header")));
        }
    };
    match named(header, name)[..] {
        [at] => Ok(Some(at)),
        [] if column.is_none() => Ok(None),
        [] => {
            let shown =
                |cell: &Vec<u8>| String::from_utf8_lossy(&cell[..cell.len().min(64)]).escape_debug().to_string();
            let names: Vec<String> = header.cells.iter().take(64).map(shown).collect();
            let hint = if let [only] = &header.cells[..] { delimiter::hint(only) } else { String::new() };
            Err(Error::NoColumn(format!("no column is named {name:?}; the columns are {}{hint}", names.join(", "))))
        }
        _ => Err(refused(
            header.line,
            format!("several columns are named {name:?}; pass --key-column and --value-column as numbers"),
        )),
    }
}
