//! The budget of expressions.

use relais_spec::json::Json;
use std::cell::Cell;

/// What all expressions of a step may read and make together.
pub(crate) const FUEL_BYTES: usize = 96 << 20;
/// The least that a value costs, for the time to handle it.
pub(super) const VALUE_BYTES: usize = 32;

/// Limits the time and the memory of expressions. No operation makes much more than it has paid for.
pub(crate) struct Fuel(Cell<usize>);

impl Default for Fuel {
    fn default() -> Self {
        Self(Cell::new(FUEL_BYTES))
    }
}

impl Fuel {
    pub(crate) fn burn(&self, bytes: usize) -> Result<(), String> {
        let left = self.0.get().checked_sub(bytes);
        self.0.set(left.unwrap_or(0));
        left.map(drop).ok_or_else(|| {
            "the expression needs too much time or memory; move the computation into a step's script".to_owned()
        })
    }

    /// Pays for copying a value.
    pub(crate) fn copy(&self, value: &Json) -> Result<(), String> {
        self.burn(value.text().len())
    }

    /// Pays for going through a value, item by item.
    pub(crate) fn read(&self, value: &Json) -> Result<(), String> {
        self.burn(value.text().len().max(value.count() * VALUE_BYTES))
    }

    /// Returns how much was burnt.
    pub(crate) fn used(&self) -> usize {
        FUEL_BYTES - self.0.get()
    }
}
