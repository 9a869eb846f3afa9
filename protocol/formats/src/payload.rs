//! The forms of the payload of a job of kind `copy`.

use crate::copy::CopySpec;
use crate::copy::fields::CopyFields;
use crate::files::{FileAction, FilesFields, FilesSpec};
use crate::filter::WindowFields;
use crate::scan::{ScanFields, ScanSpec};
use crate::wait::{WaitFields, WaitSpec};
use crate::written::{Input, Invalid, Record};
use relais_protocol::json_text::Json;
use relais_protocol::time::UnixMs;
use serde_json::Value;

const TEST: &str = "test";
const SCAN: &str = "scan";
const WAIT: &str = "wait";

/// A [`Payload`] as it is written. Nothing in it has been checked, which makes it cheap to look at.
#[derive(Clone, Debug)]
pub enum PayloadFields {
    /// Copies data.
    Copy(Box<CopyFields>),
    /// Tests the connection with this name.
    Test(Input),
    /// Lists the new files of a folder.
    Scan(Box<ScanFields>),
    /// Looks for a file.
    Wait(Box<WaitFields>),
    /// Lists or deletes files.
    Files(FileAction, Box<FilesFields>),
}

impl PayloadFields {
    /// Tells the forms apart.
    #[must_use]
    pub fn of(json: Json) -> Self {
        let root = Input::root(json);
        let has = |key: &str| root.json().member(key).is_some();
        // A sync has a field `delete`, too.
        let is_alone = |action: &FileAction| root.member(action.name()).is_given() && root.json().count() == 1;

        if has(WAIT) {
            Self::Wait(Box::new(Record::at(root.member(WAIT))))
        } else if has(SCAN) {
            Self::Scan(Box::new(Record::at(root.member(SCAN))))
        } else if let Some(action) = [FileAction::List, FileAction::Delete].into_iter().find(is_alone) {
            Self::Files(action, Box::new(Record::at(root.member(action.name()))))
        } else if has(TEST) {
            Self::Test(root.member(TEST))
        } else {
            Self::Copy(Box::new(Record::at(root)))
        }
    }

    /// Does the same for JSON text. Malformed text is a copy without fields.
    #[must_use]
    pub fn of_text(text: &str) -> Self {
        Self::of(Json::parse(text).unwrap_or_default())
    }

    /// Returns the payload of a job that scans a folder.
    #[must_use]
    pub fn scanning(folder: Json) -> Json {
        Json::map([(SCAN, folder)])
    }

    /// Returns the payload of a job that waits for a file.
    #[must_use]
    pub fn waiting(file: Json) -> Json {
        Json::map([(WAIT, file)])
    }

    /// Returns the window for the times of the files, if it has one that runs can change.
    #[must_use]
    pub fn window(&self) -> Option<&WindowFields> {
        match self {
            Self::Copy(copy) => Some(&copy.from.filter.modified),
            Self::Files(_, files) => Some(&files.modified),
            Self::Test(_) | Self::Scan(_) | Self::Wait(_) => None,
        }
    }
}

/// Replaces the dates in a payload's window by times in `zone`. With `origin`, it does the same for ages, which count from there.
/// With `is_past`, a window that begins with an age ends at `origin`.
pub fn pin_window(payload: &mut Value, zone: &str, origin: Option<UnixMs>, is_past: bool) {
    if let Some(window) = PayloadFields::of(Json::of(payload)).window() {
        window.pin(payload, zone, origin, is_past);
    }
}

/// The payload of a job of kind `copy`.
#[derive(Clone, Debug)]
pub enum Payload {
    /// Copies data.
    Copy(CopySpec),
    /// `{"test": "name"}` tests whether the job's node can read a connection.
    Test(String),
    /// `{"scan": {…}}` lists the files of a folder that have stopped changing.
    Scan(ScanSpec),
    /// `{"wait": {…}}` looks for a file.
    Wait(WaitSpec),
    /// `{"list": {…}}` lists files, and `{"delete": {…}}` deletes them.
    Files(FilesSpec),
}

impl Payload {
    /// Reads the JSON text of a payload.
    ///
    /// # Errors
    /// See [`CopySpec::parse`]. Only that finds patterns that are too complex.
    pub fn parse(json: &str) -> Result<Self, Invalid> {
        let root = Input::root(Json::parse(json).unwrap_or_default());
        let alone = |key: &str| root.only(&[key]);
        match PayloadFields::of(root.json().clone()) {
            PayloadFields::Copy(copy) => CopySpec::read(&copy).map(Self::Copy),
            PayloadFields::Test(name) => alone(TEST).and_then(|()| name.text()).map(Self::Test),
            PayloadFields::Scan(scan) => alone(SCAN).and_then(|()| ScanSpec::read(&scan)).map(Self::Scan),
            PayloadFields::Wait(wait) => alone(WAIT).and_then(|()| WaitSpec::read(&wait)).map(Self::Wait),
            PayloadFields::Files(action, files) => FilesSpec::read(action, &files).map(Self::Files),
        }
    }

    /// Returns the names of the connections that the job uses, each once.
    #[must_use]
    pub fn connections(&self) -> Vec<&str> {
        match self {
            Self::Copy(spec) => spec.connections(),
            Self::Test(name) => vec![name],
            Self::Scan(scan) => vec![&scan.connection],
            Self::Wait(wait) => vec![&wait.connection],
            Self::Files(files) => vec![&files.connection],
        }
    }
}
