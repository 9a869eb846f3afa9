//! The table `relais_marks`. It commits with each copy between databases, so that the runs of a schedule copy each row once.

use super::own_table::{self, literal};
use crate::database::{Session, Target};
use crate::error::{Error, Result};
use crate::row::{Column, Row, Type};

const NAME: &str = "relais_marks";
const COLUMNS: &str = "schedule varchar(255) PRIMARY KEY, high_water_mark text";
/// A `text` column of MySQL holds 64 KiB. A longer value is spread over further rows.
const ROW_BYTES_MAX: usize = 60_000;
/// The row of such a value has this text, followed by the number of parts.
const PARTS: &str = "relais-parts:";

/// A row of one cursor.
pub(crate) struct Mark {
    table: String,
    key: String,
}

impl Mark {
    /// Call it outside of a transaction. A dry run gets `None` if no run has created the table.
    pub(crate) fn prepare(
        session: &mut dyn Session,
        target: &[String],
        key: &str,
        writes: bool,
    ) -> Result<Option<Self>> {
        let table = own_table::prepare_unless_dry(session, target, NAME, COLUMNS, writes)?;
        Ok(table.map(|table| Self { table, key: key.to_owned() }))
    }

    /// Returns another row of the same table.
    pub(crate) fn with_key(&self, key: &str) -> Self {
        Self { table: self.table.clone(), key: key.to_owned() }
    }

    fn part(&self, number: usize) -> Self {
        self.with_key(&format!("{} part {number}", self.key))
    }

    pub(crate) fn read(&self, session: &mut dyn Session) -> Result<Option<String>> {
        let text = self.read_row(session)?;
        let Some(count) = text.as_deref().and_then(|text| text.strip_prefix(PARTS)?.parse().ok()) else {
            return Ok(text);
        };

        let missing = || Error::Fatal(format!("a part of the cursor is missing from {NAME}; set the cursor again"));
        (0..count)
            .map(|number| self.part(number).read_row(session)?.ok_or_else(missing))
            .collect::<Result<_>>()
            .map(Some)
    }

    pub(crate) fn write(&self, session: &mut dyn Session, mut text: &str) -> Result<()> {
        if text.len() <= ROW_BYTES_MAX {
            return self.write_row(session, text);
        }

        let mut count = 0;
        while !text.is_empty() {
            let (part, rest) = text.split_at(text.floor_char_boundary(ROW_BYTES_MAX));
            self.part(count).write_row(session, part)?;
            (text, count) = (rest, count + 1);
        }
        self.write_row(session, &format!("{PARTS}{count}"))
    }

    fn read_row(&self, session: &mut dyn Session) -> Result<Option<String>> {
        let query = format!("SELECT high_water_mark FROM {} WHERE schedule = {}", self.table, literal(&self.key));
        Ok(session.values(&query)?.pop().flatten())
    }

    fn write_row(&self, session: &mut dyn Session, mark: &str) -> Result<()> {
        let names = ["schedule", "high_water_mark"].map(str::to_owned);
        let target = Target {
            sql: format!("{} ({})", self.table, names.join(", ")),
            table: self.table.clone(),
            key: vec![session.quote(&names[0])],
            updated: names[1..].to_vec(),
            columns: names.map(|name| Column { name, kind: Type::Text }).into(),
        };
        let mut row = Row::default();
        row.push(&self.key);
        row.push(mark);
        session.insert(&target, &[row])
    }
}
