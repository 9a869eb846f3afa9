//! Reads and writes the rows of databases and of files.
