//! Finds the rows of a JSON file without reading it into memory. This module only walks through the outer brackets and keys;
//! `serde_json` parses each value.
//!
//! A file can contain several documents, as when the pages of an API are appended to each other.

use super::lines::{Lines, ROW_MAX};
use crate::error::{Error, Result};
use serde_json::value::RawValue;

pub(super) struct Items {
    text: Lines,
    path: Vec<String>,
    position: Position,
    has_array: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Position {
    BeforeDocument,
    BeforeFirstItem,
    AfterItem,
    /// After the value at the path. The objects around it are still open.
    AfterRows,
}

impl Items {
    pub(super) fn new(text: Lines, path: Vec<String>) -> Self {
        Self { text, path, position: Position::BeforeDocument, has_array: false }
    }

    /// Returns whether the rows so far were whole documents, rather than found in an array or at a path.
    pub(super) fn are_documents(&self) -> bool {
        !self.has_array && self.path.is_empty()
    }

    /// Returns the next row, after the number of the line on which it begins.
    pub(super) fn read(&mut self) -> Result<Option<(u64, &str)>> {
        loop {
            match self.position {
                Position::BeforeDocument => {
                    if self.peek()?.is_none() {
                        return Ok(None);
                    }
                    self.enter_path()?;
                    self.position = Position::AfterRows;
                    if self.skip('[')? {
                        self.position = Position::BeforeFirstItem;
                        self.has_array = true;
                    } else if self.peek()? == Some('{') {
                        break;
                    } else if self.value()?.1 != "null" {
                        return Err(self.malformed("expected an array of objects; check `format.path`"));
                    }
                }
                Position::BeforeFirstItem | Position::AfterItem => {
                    if self.skip(']')? {
                        self.position = Position::AfterRows;
                        continue;
                    }
                    if self.position == Position::AfterItem {
                        self.expect(',')?;
                    }
                    self.position = Position::AfterItem;
                    break;
                }
                Position::AfterRows => {
                    self.leave_path()?;
                    self.position = Position::BeforeDocument;
                }
            }
        }
        self.value().map(Some)
    }

    fn enter_path(&mut self) -> Result<()> {
        for wanted in self.path.clone() {
            let mut others = Vec::new();
            let mut has_members = self.skip('{')? && self.peek()? != Some('}');
            while has_members {
                let key = self.key()?;
                if key == wanted {
                    break;
                }
                others.push(key);
                self.value()?;
                has_members = self.skip(',')?;
            }
            if !has_members {
                return Err(Error::Fatal(format!(
                    "the JSON has no key {wanted:?} at `format.path`, only {:.500}; correct the path",
                    format!("{others:?}")
                )));
            }
        }
        Ok(())
    }

    fn leave_path(&mut self) -> Result<()> {
        for own in self.path.clone().iter().rev() {
            while self.skip(',')? {
                if self.key()? == *own {
                    return Err(self.malformed(&format!("the key {own:?} appears twice")));
                }
                self.value()?;
            }
            self.expect('}')?;
        }
        Ok(())
    }

    fn key(&mut self) -> Result<String> {
        let key = serde_json::from_str(self.value()?.1).map_err(|_| self.malformed("expected a key"))?;
        self.expect(':')?;
        Ok(key)
    }

    /// Returns the next character that isn't white space.
    fn peek(&mut self) -> Result<Option<char>> {
        loop {
            let pending = self.text.pending();
            let spaces = pending.len() - pending.trim_ascii_start().len();
            self.text.take(spaces);
            let next = self.text.pending().chars().next();
            if next.is_some() || !self.text.extend()? {
                return Ok(next);
            }
        }
    }

    fn skip(&mut self, sign: char) -> Result<bool> {
        let is_next = self.peek()? == Some(sign);
        if is_next {
            self.text.take(1);
        }
        Ok(is_next)
    }

    fn expect(&mut self, sign: char) -> Result<()> {
        match self.peek()? {
            None => Err(cut_off()),
            Some(_) if self.skip(sign)? => Ok(()),
            Some(other) => Err(self.malformed(&format!("expected `{sign}` instead of {other:?}"))),
        }
    }

    fn value(&mut self) -> Result<(u64, &str)> {
        self.peek()?;
        let mut is_at_end = false;
        let length = loop {
            let pending = self.text.pending();
            let known = pending.len();
            match serde_json::Deserializer::from_str(pending).into_iter::<&RawValue>().next() {
                // A number at the end of the pending text may continue.
                Some(Ok(value)) if value.get().len() < known || is_at_end => break value.get().len(),
                // A number that is cut after its sign or its point is a syntax error, too.
                Some(Err(error)) if !error.is_eof() && is_at_end => {
                    self.text.number += error.line() as u64 - 1;
                    return Err(self.malformed(error.to_string().split(" at line").next().unwrap_or_default()));
                }
                _ if is_at_end => return Err(cut_off()),
                Some(Err(error)) if !error.is_eof() && known > ROW_MAX => is_at_end = true,
                _ if known > ROW_MAX => {
                    return Err(Error::Fatal(format!(
                        "the value on line {} is larger than 16 MiB; if it contains the rows, set `format.path` to their key",
                        self.text.number + 1
                    )));
                }
                _ => is_at_end = !self.extend_to((2 * known).min(ROW_MAX))?,
            }
        };
        Ok((self.text.number + 1, self.text.take(length)))
    }

    /// Decodes text until more than this many bytes are pending. Returns `false` at the end of the file.
    fn extend_to(&mut self, length: usize) -> Result<bool> {
        while self.text.pending().len() <= length {
            if !self.text.extend()? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn malformed(&self, why: &str) -> Error {
        Error::Fatal(format!("line {} is not valid: {why}", self.text.number + 1))
    }
}

fn cut_off() -> Error {
    Error::Fatal("the JSON ends in the middle; check that the file is complete".to_owned())
}
