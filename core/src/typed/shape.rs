//! Computes a command's [`Shape`]: which enum variants, `Some` values and non-empty collections it
//! uses.

use std::any::type_name;

use serde::Serialize;

use super::walk::{Observer, Variant, Walk, Walked};
use crate::lock::catch_panic;
use crate::node::decoding::{Field, Part, Shape};

pub(super) fn shape_of<C: Serialize>(command: &C) -> Shape {
    let mut shape = Shape::default();
    // Count the command type itself as one of the parts that the command uses. Otherwise a struct
    // without enums, options or collections would have an empty shape.
    let field = Field {
        position: u32::MAX,
        ..first_field::<C>()
    };
    shape.parts.push(Part {
        field,
        choice: u32::MAX,
    });
    // `walk` serialises the command to find the enum variants that it uses. If `Serialize` fails or
    // panics, the command can still be applied, but we must assume that it uses any variant.
    if catch_panic(|| walk(&mut shape, field, command)) != Ok(Ok(())) {
        shape.highest_variant = u32::MAX;
    }
    shape
}

fn first_field<T: ?Sized>() -> Field {
    Field {
        owner: type_name::<T>().as_ptr().addr(),
        ..Field::default()
    }
}

fn walk<T: Serialize + ?Sized>(shape: &mut Shape, place: Field, value: &T) -> Walked {
    let next = first_field::<T>();
    value.serialize(Walk(Parts { shape, place, next }))
}

/// Observes one value, and adds its parts to `shape`.
struct Parts<'a> {
    shape: &'a mut Shape,
    /// The field that contains the value.
    place: Field,
    /// The next field within the value.
    next: Field,
}

impl Parts<'_> {
    fn choose(&mut self, choice: u32) {
        let part = Part {
            field: self.place,
            choice,
        };
        if !self.shape.parts.contains(&part) {
            self.shape.parts.push(part);
        }
        self.shape.highest_variant = self.shape.highest_variant.max(choice);
        self.next.variant = choice;
    }
}

impl Observer for Parts<'_> {
    #[inline]
    fn variant(&mut self, variant: Variant) {
        self.choose(variant.index);
    }

    #[inline]
    fn non_empty(&mut self) {
        self.choose(0);
    }

    /// All elements of a list count as one field.
    fn element<T: Serialize + ?Sized>(&mut self, value: &T) -> Walked {
        walk(self.shape, self.next, value)
    }

    fn field<T: Serialize + ?Sized>(&mut self, value: &T) -> Walked {
        self.next.position += 1;
        self.element(value)
    }

    fn key<T: Serialize + ?Sized>(&mut self, key: &T) -> Walked {
        self.next.position = 0;
        self.field(key)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[derive(serde::Serialize)]
    enum Tree {
        Leaf,
        Branches(BTreeMap<u8, Tree>),
        #[serde(skip_serializing)]
        Retired,
    }

    fn tree(depth: u8) -> Tree {
        Tree::Branches(
            (0..depth)
                .map(|key| (key, tree(key)))
                .chain([(depth, Tree::Leaf)])
                .collect(),
        )
    }

    #[test]
    fn the_type_limits_the_number_of_parts() {
        assert_eq!(
            shape_of(&tree(10)).parts.len(),
            shape_of(&tree(2)).parts.len()
        );
        assert_eq!(shape_of(&tree(10)).highest_variant, 1);
    }

    #[test]
    fn a_command_that_cannot_be_encoded_may_have_any_variant() {
        assert_eq!(shape_of(&Tree::Retired).highest_variant, u32::MAX);
    }
}
