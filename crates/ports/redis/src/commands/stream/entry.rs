//! The stored form of an entry's fields and values.

use bytes::{Buf, BufMut, Bytes};

use super::Id;
use crate::rows::damaged;
use crate::{Db, Reply, Result};

pub(super) fn encode(fields: &[Bytes]) -> Bytes {
    let mut value = Vec::with_capacity(fields.iter().map(|field| 4 + field.len()).sum());
    for field in fields {
        value.put_u32(field.len().try_into().expect("an argument is shorter than 4 GiB"));
        value.put_slice(field);
    }
    value.into()
}

pub(super) fn reply(db: &mut Db<'_>, id: Id, value: Bytes) -> Result<Reply> {
    let fields = decode(value)?;
    db.txn.hold(fields.len() * size_of::<Reply>())?;
    Ok(Reply::Array(vec![id.into(), Reply::array(fields)]))
}

/// The id, and the fields and values.
pub(crate) fn describe_entry(element: &[u8], value: Bytes) -> Result<(String, Vec<Bytes>)> {
    let id = Id::decode(element)?;
    Ok((format!("{}-{}", id.ms(), id.sequence()), decode(value)?))
}

fn decode(mut value: Bytes) -> Result<Vec<Bytes>> {
    let mut fields = Vec::new();
    while !value.is_empty() {
        let length = value.try_get_u32().ok().filter(|length| *length as usize <= value.len()).ok_or_else(damaged)?;
        fields.push(value.split_to(length as usize));
    }
    Ok(fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_has_these_bytes() {
        let fields = ["ab".into(), Bytes::new()];
        let stored = Bytes::from_static(b"\0\0\0\x02ab\0\0\0\0");
        assert_eq!(Id::new(258, 3).encode(), b"\0\0\0\0\0\0\x01\x02\0\0\0\0\0\0\0\x03"[..]);
        assert_eq!(encode(&fields), stored);
        assert!(decode(stored.slice(..5)).is_err() && decode(stored.slice(..7)).is_err());
        assert_eq!(decode(stored).unwrap(), fields);
    }
}
