//! The transactions on an empty keyspace, in the orders that races can give them.

use std::collections::BTreeSet;

use futures::FutureExt;
use proptest::prelude::*;

use super::buckets::{Deletion, LEASE_MS, Lease};
use super::garbage::{PENDING_MS, Sweep};
use super::keys::UploadKeys;
use super::listing::{Entry, Walk};
use super::objects::Target;
use super::records::{Blob, GcMarker};
use super::uploads::MIN_PART_BYTES;
use super::writer::Body;
use super::*;

const CHUNK: u64 = CHUNK_BYTES as u64;

fn ready<T>(future: impl Future<Output = T>) -> T {
    future.now_or_never().unwrap()
}

fn etag(etag: &str) -> Digests {
    Digests { etag: etag.into(), checksum: None }
}

/// A bucket, and one key in it.
struct World {
    txn: Txn,
    target: Target,
}

impl World {
    fn new() -> Self {
        let mut txn = Txn::empty(timestamp(1_000_000));
        ready(buckets::create(&mut txn, "box")).unwrap();
        let lease = Lease::new("box", &Bucket::default(), txn.now());
        Self {
            txn,
            target: Target { path: Path::new("box", "key").unwrap(), lease, conditions: Conditions::default() },
        }
    }

    fn pass(&mut self, ms: u64) {
        self.txn.advance(timestamp(now_ms(&self.txn) + ms));
    }

    /// Does a writer's work, with one byte for each chunk.
    fn body(&mut self, id: Bytes, stored_chunks: u64) -> Body {
        for index in 0..stored_chunks {
            let marker = GcMarker { object: Some(self.target.path.row()), ..GcMarker::default() };
            garbage::write_pending(&mut self.txn, &id, marker).unwrap();
            self.txn.put(keys::chunk(&id, index), "x".into(), None).unwrap();
        }
        Body { blob: Blob { id, size: stored_chunks * CHUNK + 4 }, stored_chunks, tail: "tail".into() }
    }

    fn publish(&mut self, body: &Body, tag: &str) -> Result<Object> {
        ready(body.put(&mut self.txn, &self.target, Object { digests: etag(tag), ..Object::default() }))
    }

    fn put(&mut self, stored_chunks: u64, tag: &str) -> Result<Object> {
        let body = self.body(keys::new_area(), stored_chunks);
        self.publish(&body, tag)
    }

    fn upload(&mut self) -> UploadKeys {
        let id = ready(uploads::create(&mut self.txn, &self.target, &Upload::default())).unwrap();
        UploadKeys::new(&self.target.path.row(), &id).unwrap()
    }

    fn part(&mut self, upload: &UploadKeys, number: u32, stored_chunks: u64, tag: &str) -> Result<Part> {
        let body = self.body(upload.new_blob(), stored_chunks);
        ready(uploads::put_part(&mut self.txn, upload, number, &body, etag(tag)))
    }

    fn complete(&mut self, upload: &UploadKeys, parts: &[(u32, &str)]) -> Result<Object> {
        let completion = Completion {
            parts: parts.iter().map(|(number, tag)| (*number, etag(tag))).collect(),
            conditions: Conditions::default(),
            max_bytes: u64::MAX,
            combine: Box::new(|_, parts| Ok(etag(&format!("{:032}-{}", 0, parts.len())))),
        };
        ready(completion.run(&mut self.txn, &self.target, upload))
    }

    fn rows(&mut self, range: Interval) -> Vec<Bytes> {
        ready(self.txn.keys(range, usize::MAX)).unwrap()
    }

    fn sweep(&mut self) {
        for marker in self.rows(Interval::prefix(keys::MARKERS)) {
            let mut next = Some(Sweep::new(&marker));
            while let Some(sweep) = next {
                next = ready(sweep.step(&mut self.txn)).unwrap();
            }
        }
    }

    /// Checks that the sweeper leaves the object's chunks, and no other data, marker or upload.
    fn assert_only_the_object_stays(&mut self) {
        self.pass(PENDING_MS + 1);
        self.sweep();
        let object = ready(objects::find(&mut self.txn, &self.target.path)).unwrap().unwrap_or_default();
        let chunks: BTreeSet<_> = reader::pieces(object.blobs, 0..object.size).map(|piece| piece.row).collect();
        let rows = self.rows(Interval::prefix("\0\0")).into_iter().filter(|row| !row.starts_with(keys::BUCKETS));
        assert_eq!(rows.collect::<BTreeSet<_>>(), chunks);
    }
}

/// Hazard H91.
#[test]
fn of_two_writers_with_the_same_condition_only_the_first_succeeds() {
    let mut world = World::new();
    world.target.conditions.if_none_match = vec!["*".into()];
    assert_eq!(["a", "b"].map(|tag| world.put(0, tag).err()), [None, Some(Error::PreconditionFailed("If-None-Match"))]);
    world.target.conditions = Conditions { if_match: vec!["a".into()], ..Conditions::default() };
    assert_eq!(["b", "c"].map(|tag| world.put(0, tag).err()), [None, Some(Error::PreconditionFailed("If-Match"))]);
    assert_eq!(ready(world.target.delete(&mut world.txn)), Err(Error::PreconditionFailed("If-Match")));
    world.target.conditions.if_match.push("b".into());
    assert_eq!([(); 2].map(|()| ready(world.target.delete(&mut world.txn))), [Ok(()), Err(Error::NoSuchKey)]);
    assert_eq!(world.put(0, "d"), Err(Error::NoSuchKey));
}

/// Hazard H92.
#[test]
fn a_short_body_is_not_published() {
    let mut world = World::new();
    for chunks in [0, 2] {
        let body = Body { tail: "ta".into(), ..world.body(keys::new_area(), chunks) };
        assert!(world.publish(&body, "a").is_err());
    }
    world.assert_only_the_object_stays();
}

/// Hazard H92.
#[test]
fn a_blob_is_either_published_or_swept() {
    let mut world = World::new();
    let [first, second] = [(); 2].map(|()| world.body(keys::new_area(), 100));
    world.sweep();
    world.pass(PENDING_MS + 1);
    world.publish(&first, "a").unwrap();
    // A writer that does not learn of its commit gives the blob up.
    ready(garbage::abandon(&mut world.txn, &first.blob.id)).unwrap();
    assert!(ready(Sweep::new(&keys::marker(&second.blob.id)).step(&mut world.txn)).unwrap().is_some());
    assert_eq!(world.publish(&second, "b"), Err(Error::Abandoned));
    world.assert_only_the_object_stays();
    assert_eq!(world.publish(&second, "b"), Err(Error::Abandoned));
}

/// Hazard H92.
#[test]
fn a_missing_or_short_chunk_fails_the_read() {
    let piece = reader::pieces(vec![Blob { id: keys::new_area(), size: 4 }], 1..3).next().unwrap();
    let results = [Some("data"), Some("dat"), None].map(|chunk| piece.cut(chunk.map(Bytes::from)));
    assert_eq!(results, [Ok("at".into()), Err(Error::Collected), Err(Error::Collected)]);
}

/// Hazard H94.
#[test]
fn a_chunk_that_arrives_after_its_writer_gave_up_is_swept() {
    let mut world = World::new();
    let id = world.body(keys::new_area(), 2).blob.id;
    ready(garbage::abandon(&mut world.txn, &id)).unwrap();
    world.sweep();
    assert!(world.rows(keys::data(&id)).is_empty());
    world.txn.put(keys::chunk(&id, 2), "late".into(), None).unwrap();
    world.assert_only_the_object_stays();
}

/// Hazard H94.
#[test]
fn a_put_in_flight_either_keeps_its_bucket_or_fails() {
    let mut world = World::new();
    let upload = world.upload();
    world.part(&upload, 1, 1, "a").unwrap();
    let bucket = ready(buckets::suspend(&mut world.txn, "box")).unwrap();
    let deletion = Deletion { name: "box".into(), bucket: bucket.clone(), since_ms: now_ms(&world.txn) };
    assert_eq!(ready(deletion.finish(&mut world.txn)), Ok(LEASE_MS));
    world.put(1, "a").unwrap();
    world.pass(LEASE_MS);
    assert_eq!(ready(deletion.finish(&mut world.txn)), Err(Error::BucketNotEmpty));

    ready(world.target.delete(&mut world.txn)).unwrap();
    assert_eq!(ready(deletion.finish(&mut world.txn)), Ok(0));
    assert_eq!(world.put(0, "b"), Err(Error::NoSuchBucket));
    world.target.lease = Lease::new("box", &bucket, world.txn.now());
    assert_eq!(world.put(0, "b"), Err(Error::NoSuchBucket));
    // A second deleter has not waited for the leases of a new bucket.
    ready(buckets::create(&mut world.txn, "box")).unwrap();
    assert_eq!(ready(deletion.finish(&mut world.txn)), Err(Error::NoSuchBucket));
    world.assert_only_the_object_stays();
}

/// Hazard H93.
#[test]
fn an_upload_is_completed_or_aborted_once_and_then_takes_no_part() {
    let mut world = World::new();
    world.target.conditions.if_none_match = vec!["*".into()];
    let [aborted, completed] = [(); 2].map(|()| world.upload());
    for (upload, number) in [(&aborted, 1), (&completed, 1), (&completed, 2)] {
        world.part(upload, number, 1, "a").unwrap();
    }
    ready(uploads::abort(&mut world.txn, &aborted)).unwrap();
    assert_eq!(world.complete(&aborted, &[(1, "a")]), Err(Error::NoSuchUpload));
    let object = world.complete(&completed, &[(1, "a")]).unwrap();
    assert_eq!(world.complete(&completed, &[(2, "a")]), Err(Error::NoSuchUpload));
    for upload in [&aborted, &completed] {
        assert_eq!(ready(uploads::abort(&mut world.txn, upload)), Err(Error::NoSuchUpload));
        assert_eq!(world.part(upload, 1, 1, "b"), Err(Error::NoSuchUpload));
    }
    world.assert_only_the_object_stays();
    assert_eq!(world.complete(&completed, &[(1, "a")]), Ok(object));
}

/// Hazard H93.
#[test]
fn complete_publishes_exactly_the_parts_that_it_lists() {
    let mut world = World::new();
    let upload = world.upload();
    for (number, chunks, tag) in [(1, 10, "old"), (1, 10, "a"), (2, 9, "b"), (3, 0, "c")] {
        world.part(&upload, number, chunks, tag).unwrap();
    }
    for (parts, error) in [
        ([(1, "old"), (3, "c")], Error::InvalidPart),
        ([(1, "a"), (4, "c")], Error::InvalidPart),
        ([(1, "a"), (1, "a")], Error::InvalidPartOrder),
        ([(2, "b"), (3, "c")], Error::PartTooSmall),
    ] {
        assert_eq!(world.complete(&upload, &parts), Err(error));
    }
    assert_eq!(world.complete(&upload, &[(1, "a"), (3, "c")]).unwrap().size, MIN_PART_BYTES + 8);
    world.assert_only_the_object_stays();
    world.put(1, "new").unwrap();
    world.assert_only_the_object_stays();
}

#[test]
fn ten_thousand_parts_complete_in_one_ordinary_transaction() {
    let mut world = World::new();
    let upload = world.upload();
    let parts = Vec::from_iter((1..=MAX_PARTS).map(|number| (number, "a")));
    for &(number, tag) in &parts {
        let blob = Blob { id: upload.new_blob(), size: 5 << 30 };
        save(&mut world.txn, upload.part(number), &Part { number, modified_ms: 0, digests: etag(tag), blob }).unwrap();
    }
    assert_eq!(world.part(&upload, MAX_PARTS + 1, 0, "a"), Err(Error::InvalidPart));
    let mut object = world.complete(&upload, &parts).unwrap();
    object.digests.checksum = Some(Checksum { algorithm: "CRC64NVME".into(), ..Checksum::default() });
    assert!(object.blobs.len() == parts.len() && object.to_row().len() < CHUNK_BYTES);
    assert_eq!(Object::from_summary(&object.to_row()[..64]).unwrap().digests, object.digests);
}

#[test]
fn pieces_add_up_to_any_range() {
    let data = Bytes::from_iter((0..2 * CHUNK + 3).map(|index| (index % 251) as u8));
    let blobs = [("a", CHUNK + 3), ("b", CHUNK), ("c", 0)].map(|(id, size)| Blob { id: id.into(), size });
    let rows = [keys::chunk(b"a", 0), keys::chunk(b"a", 1), keys::chunk(b"b", 0)];
    let edges = [0, CHUNK_BYTES, CHUNK_BYTES + 3, data.len()];
    let chunk = |row: &Bytes| rows.iter().position(|own| own == row).map(|at| data.slice(edges[at]..edges[at + 1]));
    let bounds = [0, 1, CHUNK - 1, CHUNK, CHUNK + 1, CHUNK + 3, CHUNK + 4, 2 * CHUNK + 3];
    for (place, &start) in bounds.iter().enumerate() {
        for &end in &bounds[place..] {
            let read = reader::pieces(blobs.to_vec(), start..end).map(|piece| piece.cut(chunk(&piece.row)).unwrap());
            assert!(Vec::from_iter(read).concat() == data[start as usize..end as usize], "{start}..{end}");
        }
    }
}

#[test]
fn rows_keep_their_bytes_and_survive_a_restore() {
    let upload = UploadKeys::new(b"box/a\0", &format!("000000000007{}", "41".repeat(16))).unwrap();
    let rows: [(Bytes, &[u8]); 6] = [
        (Path::new("box", "../a//+%\0").unwrap().row(), b"box/../a//+%\0"),
        (keys::bucket("box"), b"\0\0bbox"),
        (keys::upload(b"box/a\0", "id"), b"\0\0ubox/a\0\xff\0\x01id"),
        (keys::chunk(&upload.area, 2), b"\0\0dAAAAAAAAAAAAAAAA\0\0\0\0\0\0\0\x02"),
        (upload.part(3), b"\0\0dAAAAAAAAAAAAAAAAp\0\0\0\x03"),
        (keys::marker(&upload.area), b"\0\0mAAAAAAAAAAAAAAAA"),
    ];
    for (row, golden) in rows {
        assert_eq!(row, golden);
        assert!(drover_types::protocols::S3.restores_unchanged(&row));
        let is_granted = |length| row.starts_with(&drover_types::protocols::S3.stored_prefix(&row.slice(..length)));
        assert_eq!((1..=row.len()).any(is_granted), row.starts_with(b"box/"));
    }

    let checksum = Some(Checksum { algorithm: "C".into(), value: vec![9], is_composite: true });
    let metadata = Metadata { headers: [("h".into(), "v".into())].into(), tags: [("t".into(), "w".into())].into() };
    let blob = Blob { id: upload.area.to_vec().into(), size: 5 };
    let small = Object { size: 2, modified_ms: 7, digests: etag("e"), inline: "hi".into(), ..Object::default() };
    let digests = Digests { checksum: checksum.clone(), ..etag("e") };
    let blobs = vec![blob.clone()];
    let large = Object {
        size: 5,
        digests,
        blobs,
        upload_id: Some("u".into()),
        completion: vec![8],
        request: vec![6],
        ..Object::default()
    };
    let [origins, methods, headers, exposed, unblocked] = ["o", "m", "h", "e", "d"].map(|text| vec![text.to_owned()]);
    let settings = Some(records::Settings {
        tags: metadata.tags.clone(),
        cors: vec![records::CorsRule { id: Some("i".into()), origins, methods, headers, exposed, max_age_s: Some(7) }],
        unblocked,
        is_block_deleted: true,
        is_ownership_deleted: true,
        lifecycle: None,
    });
    let rule =
        records::AbortRule { id: "i".into(), prefix: Some("p".into()), has_filter: true, is_enabled: true, days: 7 };
    let lifecycle = Some(records::Lifecycle { rules: vec![rule], size_varies_by_class: true });
    let values: [(Bytes, &[u8]); 8] = [
        (
            records::encode(&records::Settings { lifecycle, ..Default::default() }),
            b"\x01\x32\x10\n\x0c\n\x01i\x12\x01p\x18\x01\x20\x01\x28\x07\x10\x01",
        ),
        (
            records::encode(&Bucket { settings, ..Bucket::default() }),
            b"\x01\x22\x22\n\x06\n\x01t\x12\x01w\x12\x11\n\x01i\x12\x01o\x1a\x01m\x22\x01h\x2a\x01e\x30\x07\
              \x1a\x01d\x20\x01\x28\x01",
        ),
        (small.to_row(), b"\x01\0\0\0\0\0\0\x02\0\0\0\0\0\x07\0\x01e\0\x1a\0\x22\0\x2a\x02hi"),
        (
            large.to_row(),
            b"\x01\0\0\0\0\0\0\x05\0\0\0\0\0\0\x01\x01e\x01C\x1a\x05\x12\x03\x12\x01\x09\x22\0\
              \x32\x14\n\x10AAAAAAAAAAAAAAAA\x10\x05\x3a\x01u\x42\x01\x08\x4a\x01\x06",
        ),
        (
            records::encode(&Bucket { created_ms: 1, generation: 2, suspended_ms: 3, settings: None }),
            b"\x01\x08\x01\x11\x02\0\0\0\0\0\0\0\x18\x03",
        ),
        (
            records::encode(&Upload { created_ms: 1, metadata, checksum }),
            b"\x01\x08\x01\x12\x10\n\x06\n\x01h\x12\x01v\x12\x06\n\x01t\x12\x01w\x1a\x08\n\x01C\x12\x01\x09\x18\x01",
        ),
        (
            records::encode(&Part { number: 1, modified_ms: 2, digests: etag("e"), blob }),
            b"\x01\x08\x01\x10\x02\x1a\x03\n\x01e\x22\x14\n\x10AAAAAAAAAAAAAAAA\x10\x05",
        ),
        (
            records::encode(&GcMarker {
                deadline_ms: 1,
                is_dead: true,
                copy: vec![3],
                copied_chunks: 4,
                object: Some("o".into()),
            }),
            b"\x01\x08\x01\x10\x01\x1a\x01\x03\x20\x04\x2a\x01o",
        ),
    ];
    for (value, golden) in values {
        assert_eq!(value, golden);
    }
    for object in [small, large] {
        assert_eq!(Object::from_row(&object.to_row()), Ok(object));
    }
}

/// The keys and prefixes of all pages.
fn list<T: Entry>(rows: BTreeSet<Bytes>, value: Bytes, mut query: Query) -> Vec<String> {
    let range = T::rows(&Interval::prefix(keys::name("box", &query.prefix)));
    let mut all = Vec::new();
    loop {
        let mut walk = Walk::<T>::new("box", &query, None);
        for row in rows.iter().filter(|row| range.contains(row)) {
            walk.visit(row, &value).unwrap();
        }
        let Listing { entries, prefixes: mut page, next } = walk.listing;
        page.extend(entries.into_iter().map(|(key, _)| key));
        page.sort();
        assert!((next.is_none() || page.len() == query.limit) && (all.is_empty() || !page.is_empty()));
        all.extend(page);
        let Some(next) = next else { return all };
        query.after = next;
    }
}

proptest! {
    #[test]
    fn pages_list_each_key_or_common_prefix_once_in_byte_order(
        names in prop::collection::btree_set("[\\x00/0\u{ffff}\u{10000}]{1,4}", 0..16),
        (prefix, delimiter, after) in ("[\\x00/0]{0,1}", "[\\x00/\u{ffff}]{0,2}", "[\\x00/0]{0,3}"),
        limit in 1..4usize,
    ) {
        let folded = names.iter().filter_map(|key| match key.strip_prefix(&prefix)?.split_once(&delimiter) {
            Some((folder, _)) if !delimiter.is_empty() => Some(format!("{prefix}{folder}{delimiter}")),
            _ => Some(key.clone()),
        });
        let expected = Vec::from_iter(folded.filter(|key| *key > after).collect::<BTreeSet<_>>());
        let query = Query { prefix, delimiter, after, limit };
        let rows = names.iter().map(|key| keys::name("box", key));
        prop_assert_eq!(&list::<Object>(rows.clone().collect(), Object::default().to_row(), query.clone()), &expected);
        let uploads = rows.map(|name| keys::upload(&name, "id")).collect();
        prop_assert_eq!(list::<(String, Upload)>(uploads, records::encode(&Upload::default()), query), expected);
    }
}

/// Hazard H92.
#[test]
fn no_row_that_a_recovery_brings_back_costs_an_object_its_chunks() {
    let mut world = World::new();
    // A pending marker.
    let object = world.put(2, "a").unwrap();
    world.body(object.blobs[0].id.clone(), 2);
    world.assert_only_the_object_stays();
    // A deleted object.
    ready(world.target.delete(&mut world.txn)).unwrap();
    world.txn.put(world.target.path.row(), object.to_row(), None).unwrap();
    world.assert_only_the_object_stays();

    // A completed upload, which a client aborts, or completes with another part.
    let upload = world.upload();
    let part = world.part(&upload, 1, 2, "a").unwrap();
    world.complete(&upload, &[(1, "a")]).unwrap();
    save(&mut world.txn, upload.row.clone(), &Upload::default()).unwrap();
    ready(uploads::abort(&mut world.txn, &upload)).unwrap();
    world.assert_only_the_object_stays();
    save(&mut world.txn, upload.row.clone(), &Upload::default()).unwrap();
    save(&mut world.txn, upload.part(1), &part).unwrap();
    let other = world.part(&upload, 1, 2, "b").unwrap();
    world.sweep();
    assert_eq!(world.rows(keys::data(&part.blob.id)).len(), 3);
    world.complete(&upload, &[(1, "b")]).unwrap();
    world.sweep();
    assert_eq!(world.rows(keys::data(&other.blob.id)).len(), 3);
    ready(world.target.delete(&mut world.txn)).unwrap();
    world.assert_only_the_object_stays();
}

#[test]
fn a_resent_put_changes_nothing_and_its_chunks_are_swept() {
    let mut world = World::new();
    world.target.conditions = Conditions { request: vec![1], is_resend: true, ..Conditions::default() };
    let first = world.put(2, "a").unwrap();
    assert_eq!(world.put(2, "a"), Ok(first));
    world.assert_only_the_object_stays();
}
