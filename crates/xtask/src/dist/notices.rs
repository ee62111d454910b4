//! What of others is in the binary: their licences in full, and a bill of materials
//! (CycloneDX 1.5).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};

use crate::shell;

/// The crate that the binary is made of.
const PACKAGE: &str = "server";

pub(super) fn write(notices: &Path, sbom: &Path) -> Result<()> {
    let packages = linked()?;
    fs::write(notices, texts(&packages)?)?;
    let components: Vec<Value> = packages.iter().map(component).collect();
    let document = json!({ "bomFormat": "CycloneDX", "specVersion": "1.5", "version": 1, "components": components });
    Ok(fs::write(sbom, serde_json::to_string_pretty(&document)?)?)
}

/// The packages of others that are linked into the binary; tools of the build are not.
fn linked() -> Result<Vec<Value>> {
    let target = format!("{}-unknown-linux-gnu", std::env::consts::ARCH);
    let output = Command::new("cargo")
        .args(["metadata", "--format-version", "1", "--filter-platform", &target])
        .current_dir(shell::root())
        .output()?;
    let metadata: Value = serde_json::from_slice(&output.stdout).context("cargo metadata")?;
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let packages: BTreeMap<String, Value> =
        list(&metadata["packages"]).into_iter().map(|package| (id(&package["id"]), package)).collect();
    let nodes: BTreeMap<String, Value> =
        list(&metadata["resolve"]["nodes"]).into_iter().map(|node| (id(&node["id"]), node)).collect();
    let root = packages.iter().find(|(_, package)| package["name"] == PACKAGE && package["source"].is_null());
    let mut todo = vec![root.context("the server's package")?.0.clone()];
    let mut seen = BTreeSet::new();
    while let Some(next) = todo.pop() {
        if !seen.insert(next.clone()) {
            continue;
        }
        for dependency in list(&nodes[&next]["deps"]) {
            if list(&dependency["dep_kinds"]).iter().any(|kind| kind["kind"].is_null()) {
                todo.push(id(&dependency["pkg"]));
            }
        }
    }
    let others = seen.iter().map(|id| packages[id].clone()).filter(|package| !package["source"].is_null());
    let mut others: Vec<Value> = others.collect();
    others.sort_by_key(|package| (id(&package["name"]), id(&package["version"])));
    if others.is_empty() {
        bail!("the binary has no dependencies: cargo metadata was misread");
    }
    Ok(others)
}

fn id(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn component(package: &Value) -> Value {
    let (name, version) = (id(&package["name"]), id(&package["version"]));
    json!({
        "type": "library",
        "name": name,
        "version": version,
        "purl": format!("pkg:cargo/{name}@{version}"),
        "licenses": [{ "expression": id(&package["license"]).replace('/', " OR ") }],
    })
}

/// Each text once, below the packages that have it.
fn texts(packages: &[Value]) -> Result<String> {
    let mut by_text: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for package in packages {
        let name = format!("{} {} ({})", id(&package["name"]), id(&package["version"]), id(&package["license"]));
        let manifest = id(&package["manifest_path"]);
        let folder = Path::new(&manifest).parent().context("a manifest is in a folder")?;
        let mut files: Vec<_> = fs::read_dir(folder)?.filter_map(|entry| Some(entry.ok()?.path())).collect();
        // The library that this crate brings along has a licence of its own.
        files.extend((package["name"] == "tikv-jemalloc-sys").then(|| folder.join("jemalloc/COPYING")));
        files.sort();
        let is_notice = |path: &std::path::PathBuf| {
            let name = path.file_name().map(|name| name.to_string_lossy().to_uppercase()).unwrap_or_default();
            path.is_file()
                && ["LICENSE", "LICENCE", "COPYING", "NOTICE", "COPYRIGHT", "UNLICENSE"]
                    .iter()
                    .any(|word| name.starts_with(word))
        };
        let found: Vec<_> = files.into_iter().filter(is_notice).collect();
        if found.is_empty() {
            // Some crates publish no text: the expression names a licence that is printed for others.
            by_text.entry(String::new()).or_default().push(name.clone());
        }
        for file in found {
            let text = String::from_utf8_lossy(&fs::read(&file)?).trim().replace("\r\n", "\n");
            by_text.entry(text).or_default().push(name.clone());
        }
    }
    let mut out = "Perpetuo contains the following packages of others.\n".to_owned();
    for (text, names) in by_text {
        writeln!(out, "\n{}\n{}\n", "=".repeat(80), names.join("\n"))?;
        out.push_str(if text.is_empty() { "(no text of its own; see the expression above)" } else { &text });
        out.push('\n');
    }
    Ok(out)
}
