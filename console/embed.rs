//! The part of the build script that lists the web console's files for `include_bytes!`.
//!
//! `make` builds them into `console/dist`. A release build without them, as by `cargo install`, runs npm in its own
//! output directory. If that fails, the binary has no console, and `trireme console` says so.
#![allow(clippy::disallowed_methods, reason = "a build script uses real files")]

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, io};

/// Writes `$OUT_DIR/console.rs`: a slice of paths and contents.
pub(crate) fn embed() -> io::Result<()> {
    let variable = |name| env::var_os(name).map(PathBuf::from).unwrap_or_default();
    let source = variable("CARGO_MANIFEST_DIR").join("console");
    let out = variable("OUT_DIR");
    let mut dist = source.join("dist");
    println!("cargo:rerun-if-changed=console/dist");
    if !dist.join("index.html").exists() && env::var("PROFILE").is_ok_and(|one| one == "release") {
        println!("cargo:rerun-if-changed=console/src");
        match build(&source, &out.join("console")) {
            Ok(built) => dist = built,
            Err(error) => println!("cargo:warning=building without the web console: npm: {error}"),
        }
    }
    let mut table = String::from("&[\n");
    for file in files(&dist)? {
        let name = file.strip_prefix(&dist).map_err(io::Error::other)?;
        writeln!(table, "({name:?}, include_bytes!({file:?})),").map_err(io::Error::other)?;
    }
    fs::write(out.join("console.rs"), table + "]\n")
}

/// Builds a copy of the sources, and returns the directory with the result.
fn build(source: &Path, copy: &Path) -> io::Result<PathBuf> {
    if copy.exists() {
        fs::remove_dir_all(copy)?;
    }
    for file in files(source)? {
        let target = copy.join(file.strip_prefix(source).map_err(io::Error::other)?);
        fs::create_dir_all(target.parent().unwrap_or(copy))?;
        fs::copy(file, target)?;
    }
    for arguments in [["ci", "--ignore-scripts"], ["run", "build"]] {
        let mut npm = Command::new("npm");
        // Cargo reads a build script's stdout as instructions.
        npm.args(arguments).current_dir(copy).stdout(io::stderr());
        let status = npm.status()?;
        if !status.success() {
            return Err(io::Error::other(status.to_string()));
        }
    }
    Ok(copy.join("dist"))
}

/// All files under a directory, in order, except hidden ones and installed packages.
fn files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    if !dir.exists() {
        return Ok(found);
    }
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        if name == "node_modules" || name.as_encoded_bytes().starts_with(b".") {
            continue;
        }
        match entry.file_type()?.is_dir() {
            true => found.extend(files(&entry.path())?),
            false => found.push(entry.path()),
        }
    }
    found.sort();
    Ok(found)
}
