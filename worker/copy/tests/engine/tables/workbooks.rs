//! Loads of Excel workbooks, which openpyxl writes.

use super::bad_rows;
use crate::run::{Folder, THEN};
use crate::servers::databases::{output, postgres, sqlite};
use crate::servers::program;
use std::process::Command;

/// openpyxl saves no results, so this writes `b.xlsx` with a 0 for each formula, as other libraries do.
const WITH_ZEROS: &str = "import re, zipfile
book.save('b.zip')
with zipfile.ZipFile('b.zip') as old, zipfile.ZipFile('b.xlsx', 'w') as new:
    for name in old.namelist(): new.writestr(name, re.sub(b'<v ?/>|<v></v>', b'<v>0</v>', old.read(name)))";

/// Returns a folder with `a.xlsx`, which has these rows. The script can then change `book` and `sheet`.
fn workbook(rows: &str, script: &str) -> Folder {
    let folder = Folder::new();
    let script = format!(
        "import openpyxl\nfrom datetime import *\nbook = openpyxl.Workbook()\nsheet = book.active\n\
         for row in [{rows}]: sheet.append(row)\n{script}\nbook.save('a.xlsx')"
    );
    output(Command::new(program("python-openpyxl")).args(["-c", &script]).current_dir(&*folder));
    folder
}

#[test]
#[ignore = "needs PostgreSQL and openpyxl"]
fn a_new_table_gets_the_types_of_the_cells_in_both_date_systems() {
    let rows = "list('abcdef'), ['7', 0.1 + 0.7, True, date(2026, 12, 31), datetime(2026, 1, 2, 3, 4, 5), time(23, 59)], \
        ['8', 2, None, None, datetime(2026, 1, 3)]";
    for script in ["", "book.epoch = datetime(1904, 1, 1)"] {
        let (database, folder) = (postgres(), workbook(rows, script));
        database.load(&folder.end().at("a.xlsx"), "t").set("to.create", true).run().ok();
        assert_eq!(
            database.sql("SELECT * FROM t ORDER BY a"),
            "7|0.8|t|2026-12-31|2026-01-02 03:04:05|23:59:00\n8|2|NULL|NULL|2026-01-03 00:00:00|NULL"
        );
        assert_eq!(database.sql("SELECT pg_typeof(a), pg_typeof(d) FROM t LIMIT 1"), "text|date");
    }
}

#[test]
#[ignore = "needs sqlite3 and openpyxl"]
fn several_sheets_need_a_choice() {
    let database = sqlite();
    let folder = workbook("['id'], [1]", "book.copy_worksheet(sheet)['A2'] = 2");
    let load = || database.load(&folder.end().at("a.xlsx"), "t").set("to.create", true);
    load().run().fails(2, "several non-empty sheets");
    load().set("from.format.sheet", "other").run().fails(2, "Sheet Copy");
    load().set("from.format.sheet", "sheet copy").run().ok();
    assert_eq!(database.sql("SELECT id FROM t"), "2");
}

#[test]
#[ignore = "needs sqlite3 and openpyxl"]
fn titles_empty_rows_empty_sheets_and_lock_files_are_left_out() {
    let database = sqlite();
    database.sql("CREATE TABLE t (id int)");
    let folder = workbook("['Title'], [], [None, 'id'], [None, 1], [], [None, 2]", "book.create_sheet('Empty', 0)");
    folder.write("~$a.xlsx", "owner", THEN);
    let load = |lines: u32| {
        database.load(&folder.end(), "t").set("from.format.type", "xlsx").set("from.format.skip_lines", lines)
    };

    load(0).run().fails(2, "`format.skip_lines`");
    assert!(load(1).run().ok().warning().contains("`format.keep_empty_rows`"));
    load(1).set("from.format.keep_empty_rows", true).set("to.replace", true).run().ok();
    assert_eq!(database.sql("SELECT id FROM t"), "1\nNULL\n2");
}

#[test]
#[ignore = "needs sqlite3 and openpyxl"]
fn no_cell_is_lost_in_silence() {
    let database = sqlite();
    let rows = "['a', 'b'], [1], [2, '#DIV/0!'], [3, '=1+1'], [4, 4, 'stray']";
    let folder = workbook(rows, "sheet.merge_cells('A2:B2')");
    let load = database.load(&folder.end().at("a.xlsx"), "t").set("to.create", true);
    let mut load = load.set("to.bad_rows", "bad/");
    load.run().fails(2, "merged cells");
    let ended = load.set("to.allow_inexact", true).run().ok();
    assert!(ended.warning().contains("merged cells"));

    let bad = bad_rows(&folder, &ended);
    for (index, words) in ["B3 contains an error", "B4 contains a formula", "C5 is in a column"].into_iter().enumerate()
    {
        assert!(bad[index]["error"].as_str().unwrap().contains(words), "{bad:?}");
    }
    assert_eq!(database.sql("SELECT * FROM t"), "1|NULL");
}

#[test]
#[ignore = "needs sqlite3 and openpyxl"]
fn other_files_and_exports_are_refused() {
    let (database, folder) = (sqlite(), workbook("['id'], [1]", ""));
    database.sql("CREATE TABLE t (id int)");
    let whole = std::fs::read(folder.join("a.xlsx")).unwrap();
    for (bytes, words) in [(&whole[..whole.len() / 2], "corrupt"), (b"\xd0\xcf\x11\xe0".as_slice(), "old .xls")] {
        std::fs::write(folder.join("a.xlsx"), bytes).unwrap();
        database.load(&folder.end().at("a.xlsx"), "t").run().fails(2, words);
    }
    database.export("t", &folder.end()).set("to.format", "xlsx").run().fails(2, "can't write Excel workbooks");
}

#[test]
#[ignore = "needs sqlite3 and openpyxl"]
fn totals_and_formulas_that_were_never_calculated_are_named() {
    for (formula, rows, words) in [
        ("SUBTOTAL(109,[n])", 2, "was skipped"),
        ("SUM(A2:A3)", 3, "sums a column"),
        ("ROUND(A2+A3,2)", 3, "sums a column"),
        ("1+2", 3, "result of 0"),
    ] {
        let folder = workbook(&format!("['n'], [10], [20], ['={formula}']"), WITH_ZEROS);
        let database = sqlite();
        let mut load = database.load(&folder.end().at("b.xlsx"), "t").set("to.create", true);
        if rows == 3 {
            load.run().fails(2, words);
            load = load.set("to.allow_inexact", true);
        }
        let ended = load.run().ok();
        assert_eq!(ended.result["rows"], rows);
        assert!(ended.warning().contains(words), "{}", ended.result);
    }
}

#[test]
#[ignore = "needs sqlite3 and openpyxl"]
fn the_declared_totals_row_of_a_table_is_left_out_whatever_it_contains() {
    let rows = "['item', 'n'], ['a', 1], ['b', 2], ['All', 3], ['late', 4]";
    for (range, loaded, words) in [("A1:B4", "1\n2\n4", "was skipped"), ("A1:A4", "1\n2\n3\n4", "sums a column")] {
        let script = format!(
            "book.create_sheet('Empty', 0)
sheet.add_table(openpyxl.worksheet.table.Table(displayName='Stock', ref='{range}', totalsRowCount=1))"
        );
        let (database, folder) = (sqlite(), workbook(rows, &script));
        let load = database.load(&folder.end().at("a.xlsx"), "t").set("to.create", true);
        let ended = load.set("to.allow_inexact", range == "A1:A4").run().ok();
        assert!(ended.warning().contains(words), "{}", ended.result);
        assert_eq!(database.sql("SELECT n FROM t"), loaded);
    }
}

#[test]
#[ignore = "needs sqlite3 and openpyxl"]
fn a_padded_code_keeps_its_zeros_in_a_text_column() {
    let script = "for row in 2, 3, 5: sheet.cell(row, 1).number_format = '0000'
sheet['B2'].number_format = '0.0 kg'";
    let (database, folder) = (sqlite(), workbook("['code', 'weight'], [42, 112.5], [1234], [7], [8]", script));
    let load = |table| database.load(&folder.end().at("a.xlsx"), table).set("to.create", true).run().ok();

    assert_eq!(load("new").warning(), "");
    assert_eq!(database.sql("SELECT * FROM new"), "0042|112.5\n1234|NULL\n7|NULL\n0008|NULL");

    database.sql("CREATE TABLE numbers (code int, weight real)");
    load("numbers");
    assert_eq!(database.sql("SELECT code FROM numbers"), "42\n1234\n7\n8");
}

#[test]
#[ignore = "needs sqlite3 and openpyxl"]
fn a_hidden_sheet_does_not_compete_with_the_visible_one() {
    let script = "lists = book.create_sheet('Lists')\nlists['A1'] = 'red'\nlists.sheet_state = 'hidden'";
    let (database, folder) = (sqlite(), workbook("['id'], [1]", script));
    database.load(&folder.end().at("a.xlsx"), "t").set("to.create", true).run().ok();
    assert_eq!(database.sql("SELECT id FROM t"), "1");
}
