//! The binary encoding, and decoding bytes from other formats.

use serde::de::IntoDeserializer;
use serde::de::value::{BorrowedBytesDeserializer, BytesDeserializer, Error, UnitDeserializer};
use serde::de::value::{SeqDeserializer, U8Deserializer};

use super::*;

#[test]
fn a_value_is_encoded_at_the_beginning_of_the_buffer() {
    let mut buffer = [9; 5];
    assert_eq!(encode_into(&0x0102_u16, &mut buffer), Ok(2));
    assert_eq!(buffer, [1, 2, 9, 9, 9]);
    assert_eq!(encode_into(&Some(7_u32), &mut buffer), Ok(5));
    assert_eq!(buffer, [1, 0, 0, 0, 7]);
    assert_eq!(encode_into(&7_u64, &mut buffer), Err(TooLong));
}

#[test]
fn truncated_trailing_and_malformed_bytes_are_distinguished() {
    let bytes = encode(&(3_u8, true));
    assert_eq!(decode::<(u8, bool)>(&bytes), Ok((3, true)));
    assert_eq!(decode::<(u8, bool)>(&bytes[..1]), Err(Malformed::Truncated));
    assert_eq!(decode::<u8>(&bytes), Err(Malformed::Trailing));
    assert_eq!(decode::<(u8, bool)>(&[3, 4]), Err(Malformed::Nonsense));
    // The limit is checked before memory is allocated.
    let claims = |length: u64| decode_within::<String, 1000>(&encode(&length));
    assert_eq!(claims(1001), Err(Malformed::Nonsense));
    assert_eq!(claims(10), Err(Malformed::Truncated));
}

#[test]
fn bytes_are_decoded_from_any_format() {
    let expected = Ok::<_, Error>(Bytes::from_static(b"ab"));
    assert_eq!(read_bytes(BytesDeserializer::new(b"ab")), expected);
    assert_eq!(read_bytes(BorrowedBytesDeserializer::new(b"ab")), expected);
    assert_eq!(Part.visit_byte_buf(b"ab".to_vec()), expected);
    let elements: SeqDeserializer<_, Error> = SeqDeserializer::new(b"ab".iter().copied());
    assert_eq!(read_bytes(elements), expected);
    let none: UnitDeserializer<Error> = ().into_deserializer();
    let wrong = read_bytes(none).unwrap_err().to_string();
    assert!(wrong.contains("expected bytes"), "{wrong}");
    let number: U8Deserializer<Error> = 1_u8.into_deserializer();
    assert!(read_bytes(number).is_err());
}

/// A command shares memory with the input of `decode_shared`. Otherwise it is copied, also after a
/// failed `decode_shared`.
#[test]
fn a_decoded_command_shares_the_input_buffer() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct Command(#[serde(deserialize_with = "read_bytes")] Bytes);
    let whole = Bytes::from(encode(&("ab".to_string(), 5_u8)));
    let (Command(part), after) = decode_shared::<(Command, u8), 1000>(&whole).unwrap();
    assert_eq!((&part[..], after), (&b"ab"[..], 5));
    assert!(whole.as_ptr_range().contains(&part.as_ptr()));
    assert_eq!(
        decode_shared::<(Command, u16), 1000>(&whole),
        Err(Malformed::Truncated)
    );
    let Command(copy) = decode(&whole[..10]).unwrap();
    assert_eq!(copy, part);
    assert!(!whole.as_ptr_range().contains(&copy.as_ptr()));
}
