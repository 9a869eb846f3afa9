//! Finds the totals rows that the tables of a sheet declare. `calamine` reads them, but doesn't expose their position.

use super::formulas::Address;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::error::Error;
use std::fs::File;
use std::io::{BufReader, Read};
use std::ops::RangeInclusive;
use zip::ZipArchive;

/// The parts read here only describe the workbook, so they are small.
const PART_BYTES_MAX: u64 = 16 << 20;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

pub(super) struct TotalsRow {
    /// The row number that Excel shows.
    pub(super) number: u64,
    pub(super) positions: RangeInclusive<u32>,
}

#[derive(Default, Deserialize)]
struct Links {
    #[serde(default, rename = "Relationship")]
    all: Vec<Link>,
}

#[derive(Deserialize)]
struct Link {
    #[serde(rename = "@Id")]
    id: String,
    #[serde(rename = "@Type")]
    kind: String,
    #[serde(rename = "@Target")]
    target: String,
}

#[derive(Deserialize)]
struct Book {
    sheets: Sheets,
}

#[derive(Deserialize)]
struct Sheets {
    #[serde(rename = "sheet")]
    all: Vec<SheetEntry>,
}

#[derive(Deserialize)]
struct SheetEntry {
    #[serde(rename = "@name")]
    name: String,
    #[serde(rename = "@id", alias = "@r:id")]
    link: String,
}

#[derive(Deserialize)]
struct Table {
    #[serde(rename = "@ref")]
    range: String,
    #[serde(default, rename = "@totalsRowCount")]
    totals_rows: u32,
}

/// The ZIP archive of a workbook.
struct Package<'a>(ZipArchive<BufReader<&'a File>>);

impl Package<'_> {
    /// Part names are case-insensitive, and some programs write them with backslashes.
    fn find(&self, path: &str) -> Option<usize> {
        let is_wanted = |name: &str| name.replace('\\', "/").eq_ignore_ascii_case(path);
        self.0.file_names().position(|name| name.is_ok_and(|name| is_wanted(&name)))
    }

    fn part<T: DeserializeOwned>(&mut self, path: &str) -> Result<T> {
        let index = self.find(path).ok_or("a part is missing")?;
        let content = self.0.by_index(index)?.take(PART_BYTES_MAX);
        Ok(quick_xml::de::from_reader(BufReader::new(content))?)
    }

    /// Returns the links of a part, with their targets as paths in the archive.
    fn links_of(&mut self, part: &str) -> Result<Vec<Link>> {
        let (directory, name) = part.split_at(part.rfind('/').map_or(0, |slash| slash + 1));
        let path = format!("{directory}_rels/{name}.rels");
        let links = if self.find(&path).is_some() { self.part(&path)? } else { Links::default() };
        Ok(links.all.into_iter().map(|link| Link { target: resolve(directory, &link.target), ..link }).collect())
    }
}

fn resolve(directory: &str, target: &str) -> String {
    let base = if target.starts_with('/') { "" } else { directory };
    let mut segments = Vec::new();
    for segment in base.split('/').chain(target.split('/')) {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            name => segments.push(name),
        }
    }
    segments.join("/")
}

/// Returns the totals rows of a sheet. It moves the position of `file`.
pub(super) fn of_sheet(file: &File, name: &str) -> Result<Vec<TotalsRow>> {
    let mut package = Package(ZipArchive::new(BufReader::new(file))?);
    let book_link = package.links_of("")?.into_iter().find(|link| link.kind.ends_with("/officeDocument"));
    let book_path = book_link.map_or_else(|| "xl/workbook.xml".to_owned(), |link| link.target);

    let book: Book = package.part(&book_path)?;
    let sheet = book.sheets.all.iter().find(|sheet| sheet.name == name).ok_or("the sheet is not listed")?;
    let sheet_link = package.links_of(&book_path)?.into_iter().find(|link| link.id == sheet.link);
    let sheet_path = sheet_link.ok_or("the sheet has no part")?.target;

    let mut rows = Vec::new();
    for link in package.links_of(&sheet_path)?.iter().filter(|link| link.kind.ends_with("/table")) {
        let table: Table = package.part(&link.target)?;
        if table.totals_rows > 0 {
            let (first, last) = Address::range(&table.range).ok_or("a table has no valid range")?;
            rows.push(TotalsRow { number: last.row, positions: first.position..=last.position });
        }
    }
    Ok(rows)
}
