use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fmt::Debug;
use std::net::IpAddr;

use serde::Deserialize;
use serde_json::{Value, json};

use super::EncodingError::{Invalid, Leftover, NotPostcard, TooDeep, UnknownField, UnknownVariant};
use super::Format::{Cbor, Postcard};
use super::*;

/// Gives each type the traits that the tests need.
macro_rules! types {
    ($($item:item)*) => { $(#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)] $item)* };
}

types! {
    struct Put {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        lease: Option<u8>,
        key: String,
    }
    struct Flattened<T> {
        id: u8,
        #[serde(flatten)]
        rest: T,
    }
    struct Field<T> {
        field: T,
    }
    enum External<T> {
        Unit,
        Newtype(T),
        Tuple(T, u8),
        Struct { content: T },
    }
    #[serde(tag = "kind")]
    enum Internal<T> {
        Unit,
        Struct { content: T },
    }
    #[serde(tag = "kind", content = "content")]
    enum Adjacent<T> {
        Unit,
        Newtype(T),
    }
    #[serde(untagged)]
    enum Untagged<T> {
        Other { other: bool },
        Struct { content: T },
    }
    enum List {
        End,
        Link(Box<Self>),
    }
}

/// Reads a value that a program with other types has written.
fn read_as<T: Serialize + DeserializeOwned>(
    value: &(impl Serialize + DeserializeOwned),
) -> Result<T, EncodingError> {
    Cbor.decode(&Cbor.encode(value)?)
}

#[track_caller]
fn assert_carried<T: Debug + PartialEq + Serialize + DeserializeOwned>(value: &T) {
    assert_eq!(&read_as::<T>(value).expect("it is carried"), value);
}

/// serde reads the content of most of these through its own buffer.
#[track_caller]
fn assert_carried_anywhere<T: Clone + Debug + PartialEq + Serialize + DeserializeOwned>(value: &T) {
    let content = || value.clone();
    assert_carried(&(
        content(),
        Some(content()),
        [External::Unit, External::Newtype(content()), External::Tuple(content(), 1)],
        External::Struct { content: content() },
        [Internal::Unit, Internal::Struct { content: content() }],
        [Adjacent::Unit, Adjacent::Newtype(content())],
        [Untagged::Other { other: true }, Untagged::Struct { content: content() }],
        Flattened { id: 1, rest: Field { field: content() } },
    ));
}

#[test]
fn cbor_carries_any_type() {
    assert_carried_anywhere(&(
        (true, 'ü', (), String::new(), 0.1_f32, 0.1_f64, i64::MIN, u64::MAX),
        [None, Some(7)].map(|lease| Put { lease, key: "/config/motto".into() }),
        json!({ "list": [null, -1, 0.5, u64::MAX, "text", {}], "none": null }),
        BTreeMap::from([((1_u8, false), 2_i8)]),
        HashMap::<u64, String>::from_iter((0..20).map(|key| (key, key.to_string()))),
        (vec![0_u8, 23, 24, 255], Vec::<u8>::new(), BTreeSet::from([1_u8]), [200_u8; 3], vec![Some(1_u8)]),
        IpAddr::from([10, 0, 0, 1]),
    ));
    assert_carried(&Flattened { id: 1, rest: BTreeMap::from([(7_u32, 8_u32)]) });
    assert_carried(&[External::Unit, External::Newtype(1)].map(|rest| Flattened { id: 1, rest }));
    assert_carried(&([0, 1 << 64, u128::MAX], [i128::MIN, -1 << 64, -1, i128::MAX]));
}

#[test]
fn cbor_tells_an_empty_content_from_none() {
    assert_carried_anywhere(&(
        [None, Some(None), Some(Some(None)), Some(Some(Some(1_u8)))],
        [None, Some(())],
        [None, Some(Value::Null)],
    ));
    assert_carried(&(Some(u128::MAX), Some(vec![1_u8])));
}

/// Files and peers have these bytes, so they must never change.
#[test]
fn the_bytes_are_plain_cbor() {
    let value = (
        Put { lease: None, key: "k".into() },
        External::Newtype(vec![1_u8, 200]),
        Some(None::<u8>),
        1_u128 << 64,
    );
    let expected: [&[u8]; 5] = [
        b"\x84",
        b"\xa1\x63key\x61k",
        b"\xa1\x67Newtype\xd8\x40\x42\x01\xc8",
        b"\xd8\x7a\xf6",
        b"\xc2\x49\x01\0\0\0\0\0\0\0\0",
    ];
    assert_eq!(Cbor.encode(&value).expect("it is valid"), expected.concat());
}

#[test]
fn variants_are_found_by_their_names() {
    types! {
        enum Before { Get(u8), Delete(u8) }
        enum After { Scan(u8), Delete(u8), Get(u8) }
    }
    assert_matches!(read_as(&Before::Get(1)), Ok(After::Get(1)));
    assert_matches!(read_as(&After::Delete(1)), Ok(Before::Delete(1)));
    assert_matches!(read_as::<Before>(&After::Scan(1)), Err(UnknownVariant(name)) if &*name == "Scan");
}

types! {
    struct Lock {
        owner: u8,
    }
    struct LockWithLease {
        owner: u8,
        lease: Option<u8>,
    }
}

#[test]
fn a_rollback_refuses_an_appended_field_unless_it_is_none() {
    /// `wrap` puts a value into the same kind of container in both programs.
    macro_rules! check {
        ($wrap:expr) => {
            let (old, new) = (|| $wrap(Lock { owner: 1 }), |lease| $wrap(LockWithLease { owner: 1, lease }));
            assert_eq!(read_as(&old()).ok(), Some(new(None)));
            assert_eq!(read_as(&new(None)).ok(), Some(old()));
            let rolled_back = read_as(&new(Some(5))).map(|read| [read, old()]);
            assert_matches!(rolled_back, Err(UnknownField(name)) if &*name == "lease");
        };
    }
    check!(std::convert::identity);
    check!(External::Newtype);
    check!(Adjacent::Newtype);
    check!(|content| Internal::Struct { content });
    check!(|content| Untagged::Struct { content });
    check!(|rest| Flattened { id: 1, rest });
}

#[test]
fn a_renamed_field_needs_an_alias() {
    types! {
        struct Renamed { #[serde(default)] holder: u8 }
        struct Aliased { #[serde(alias = "owner")] holder: u8 }
    }
    let lock = Lock { owner: 1 };
    assert_matches!(read_as::<Renamed>(&lock), Err(UnknownField(name)) if &*name == "owner");
    assert_matches!(read_as(&lock), Ok(Aliased { holder: 1 }));
    assert_matches!(
        read_as(&Internal::Struct { content: lock }),
        Ok(Internal::Struct { content: Aliased { holder: 1 } })
    );
}

#[test]
fn an_unknown_variant_is_not_taken_for_the_other_one_but_an_alias_is_known() {
    types! {
        enum New { Blue }
        enum Old { Red, #[serde(other)] Other }
        enum Renamed { #[serde(alias = "Blue")] Azure }
    }
    assert_matches!(read_as::<Old>(&New::Blue), Err(UnknownVariant(name)) if &*name == "Blue");
    assert_matches!(read_as(&Old::Other), Ok(Old::Other));
    assert_matches!(read_as(&New::Blue), Ok(Renamed::Azure));
}

#[test]
fn a_type_may_write_fields_that_it_does_not_read() {
    types! {
        #[serde(tag = "kind")]
        struct Labelled { id: u8, #[serde(skip_deserializing)] cached: Option<u8> }
    }
    assert_matches!(read_as(&Labelled { id: 1, cached: Some(2) }), Ok(Labelled { id: 1, cached: None }));
}

#[test]
fn an_untagged_variant_is_not_taken_for_an_earlier_one_with_fewer_fields() {
    types! {
        #[serde(untagged)]
        enum Ambiguous { Plain(Lock), Leased(LockWithLease) }
    }
    let leased = Ambiguous::Leased(LockWithLease { owner: 1, lease: Some(5) });
    assert_matches!(read_as::<Ambiguous>(&leased), Err(UnknownField(_)));
}

#[test]
fn nothing_is_read_by_position_or_left_over() {
    assert_matches!(read_as::<(u8, u8)>(&(1, 2, 3)), Err(Leftover));
    assert_matches!(read_as::<(u8, u8)>(&vec![1_u8, 2, 3]), Err(Invalid(_)));
    assert_matches!(read_as::<Lock>(&(1,)), Err(Invalid(_)));
    assert_matches!(read_as::<Lock>(&BTreeMap::from([(0, 1)])), Err(Invalid(_)));
    for format in [Cbor, Postcard] {
        assert_matches!(format.decode::<u8>(&[1, 2]), Err(Leftover));
    }
    assert_matches!(fixed::decode::<u8>(&[1, 2]), Err(Leftover));
}

#[test]
fn postcard_refuses_what_it_would_change() {
    fn is_refused(value: &(impl Serialize + DeserializeOwned)) -> bool {
        matches!(Postcard.encode(value), Err(NotPostcard))
    }
    // Without the lease, the length of the key reads as `Some`, and the later bytes happen to fit.
    let skipped = (Put { lease: None, key: "k".into() }, 0_u8, Some(1_u8), Some(0_u8));
    let bytes = postcard::to_vec(&skipped).expect("postcard takes it");
    let misread: Result<(Put, u8, Option<u8>, Option<u8>), _> = fixed::decode(&bytes);
    assert_matches!(misread, Ok((Put { lease: Some(b'k'), .. }, ..)));
    assert!(is_refused(&skipped));
    assert!(is_refused(&Put { lease: None, key: "/config/motto".into() }));
    assert!(is_refused(&json!(1)));
    assert!(is_refused(&Flattened { id: 1, rest: Lock { owner: 1 } }));
    assert!(is_refused(&Internal::Struct { content: 1 }));
    assert!(is_refused(&Untagged::Struct { content: 1 }));

    let maps = HashMap::<u8, HashSet<u16>>::from_iter((0..20).map(|key| (key, HashSet::from_iter(0..20))));
    let faithful = (Put { lease: Some(1), key: "key".into() }, maps, Some(None::<u8>), u128::MAX);
    let bytes = Postcard.encode(&faithful).expect("only the order of the elements changes");
    assert_eq!(postcard::from_bytes_exact(&bytes), Ok(faithful));
}

#[test]
fn the_reader_takes_the_depth_that_the_writer_allows_and_no_more() {
    let list = |len| (0..len).fold(List::End, |rest, _| List::Link(Box::new(rest)));
    let arrays = |len| (0..len).fold(Value::Null, |rest, _| Value::Array(vec![rest]));
    assert_carried(&list(cbor::DEPTH_MAX));
    assert_carried(&arrays(cbor::DEPTH_MAX));
    assert_matches!(Cbor.encode(&list(cbor::DEPTH_MAX + 1)), Err(TooDeep));

    const LEVELS: usize = 100_000;
    assert_matches!(Cbor.decode::<List>(&b"\xa1\x64Link".repeat(LEVELS)), Err(TooDeep));
    for level in [&b"\x81"[..], b"\x9f", b"\xa1\x60", b"\xd8\x7a"] {
        assert_matches!(Cbor.decode::<Value>(&level.repeat(LEVELS)), Err(TooDeep));
        let in_unknown_field = [b"\xa1\x61x", &*level.repeat(LEVELS)].concat();
        assert_matches!(Cbor.decode::<Lock>(&in_unknown_field), Err(TooDeep));
    }
    // This type descends without reading a byte.
    types! { struct Chain(Option<Box<Self>>); }
    assert_matches!(Cbor.decode::<Chain>(&[1]), Err(TooDeep));
}

#[test]
fn damaged_bytes_give_a_value_or_a_short_error() {
    type Rich = (Flattened<Put>, Internal<Value>, External<Vec<u8>>, Option<Option<u128>>, Vec<()>);
    let value: Rich = (
        Flattened { id: 1, rest: Put { lease: Some(1), key: "key".into() } },
        Internal::Struct { content: json!([null, { "a": 0.5 }]) },
        External::Tuple(vec![1, 2], 3),
        Some(Some(u128::MAX)),
        vec![()],
    );
    let bytes = Cbor.encode(&value).expect("it is valid");
    for at in 0..bytes.len() {
        assert_matches!(Cbor.decode::<Rich>(&bytes[..at]), Err(_));
        for byte in 0..=u8::MAX {
            let mut changed = bytes.clone();
            changed[at] = byte;
            drop(Cbor.decode::<Rich>(&changed));
        }
    }
    let endless = b"\x9b\xff\xff\xff\xff\xff\xff\xff\xff\xf6";
    assert_matches!(Cbor.decode::<Vec<()>>(endless), Err(Invalid(_)));
    let long = "ü".repeat(100_000);
    assert_matches!(read_as::<List>(&long), Err(UnknownVariant(name)) if name.len() <= TEXT_BYTES_MAX);
    let tagged = json!({ "kind": long });
    assert_matches!(read_as::<Internal<u8>>(&tagged), Err(Invalid(reason)) if reason.len() <= TEXT_BYTES_MAX);
}
