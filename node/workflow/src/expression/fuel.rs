//! The budget of expressions.

use serde_json::Value;
use std::cell::Cell;

/// What all expressions of a step may read and make together. A value counts as [`VALUE_BYTES`], and its text.
const FUEL_BYTES: usize = 96 << 20;
pub(super) const VALUE_BYTES: usize = 32;

/// Limits the time and the memory of expressions.
pub(crate) struct Fuel(Cell<usize>);

impl Default for Fuel {
    fn default() -> Self {
        Self(Cell::new(FUEL_BYTES))
    }
}

impl Fuel {
    pub(crate) fn burn(&self, bytes: usize) -> Result<(), String> {
        let left =
            self.0.get().checked_sub(bytes).ok_or("it needs too much time or memory; let a step do this work")?;
        self.0.set(left);
        Ok(())
    }

    /// Pays for reading or copying a whole value.
    pub(crate) fn read(&self, value: &Value) -> Result<(), String> {
        self.burn(VALUE_BYTES + value.as_str().map_or(0, str::len))?;
        match value {
            Value::Array(items) => items.iter().try_for_each(|item| self.read(item)),
            Value::Object(map) => map.iter().try_for_each(|(key, value)| self.burn(key.len()).and(self.read(value))),
            _ => Ok(()),
        }
    }
}
