//! Links lead to files and headings that exist, and the site's table of contents has every page.

use std::collections::{BTreeMap, BTreeSet};

use regex::Regex;

use crate::map::documents;
use crate::tree::Tree;

const SUMMARY: &str = "docs/SUMMARY.md";

/// Complains about the links of documents. The links in settings' help are among them, in `settings.md`.
pub(crate) fn in_documents(tree: &Tree) -> Vec<String> {
    let links = documents(tree)
        .flat_map(|(path, text)| linked(path, text).map(move |target| (path, target)));
    broken(tree, links)
}

/// Complains about the sections of the manual that messages, comments and alerts name.
pub(crate) fn in_sources(tree: &Tree) -> Vec<String> {
    let section = Regex::new(r"docs/[a-zA-Z0-9/-]+\.md#[a-z0-9_-]+").unwrap();
    let sources = tree
        .files()
        .filter(|(path, text)| !path.starts_with("tests/tidy/") && text.contains(".md#"));
    let links = sources.flat_map(|(path, text)| {
        let found = section.find_iter(text);
        found.map(move |target| (path, target.as_str().to_string()))
    });
    broken(tree, links)
}

/// Complains about pages that `make docs` would leave out.
pub(crate) fn summary(tree: &Tree) -> Vec<String> {
    let listed = BTreeSet::from_iter(linked(SUMMARY, tree.text(SUMMARY).unwrap_or_default()));
    documents(tree)
        .filter(|(path, _)| path.ends_with(".md") && *path != SUMMARY && !listed.contains(*path))
        .map(|(path, _)| format!("{SUMMARY} does not list {path}"))
        .collect()
}

fn broken<'a>(tree: &Tree, links: impl Iterator<Item = (&'a str, String)>) -> Vec<String> {
    let pages = tree.files().filter(|(path, _)| path.ends_with(".md"));
    let pages = BTreeMap::from_iter(pages.map(|(path, text)| (path, anchors(text))));
    let exists = |target: &str| match target.split_once('#') {
        Some((path, anchor)) => pages.get(path).is_some_and(|all| all.contains(anchor)),
        None => tree.contains(target),
    };
    links
        .filter(|(_, target)| !exists(target))
        .map(|(path, target)| format!("{path} links to {target}, which does not exist"))
        .collect()
}

/// The targets of a document's links, as paths in the repository with their anchors.
fn linked(document: &str, text: &str) -> impl Iterator<Item = String> {
    let dir = document.rsplit_once('/').map_or("", |(dir, _)| dir);
    let links = text
        .split("](")
        .skip(1)
        .filter_map(|rest| rest.split(')').next());
    let local = links.filter(|link| !link.is_empty() && !link.contains("://"));
    local.map(move |mut link| {
        if link.starts_with('#') {
            return format!("{document}{link}");
        }
        let mut dir = dir;
        while let Some(rest) = link.strip_prefix("../") {
            dir = dir.rsplit_once('/').map_or("", |(parent, _)| parent);
            link = rest;
        }
        format!("{dir}/{link}").trim_start_matches('/').to_string()
    })
}

/// The anchors that GitHub and mdBook give to a page's headings. A repeated heading gets a number.
fn anchors(page: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    let mut is_code = false;
    for line in page.lines() {
        is_code ^= line.trim_start().starts_with("```");
        if is_code || !line.starts_with('#') {
            continue;
        }
        let title = line.trim_start_matches('#').trim();
        let mut slug = title.to_lowercase().replace(' ', "-");
        slug.retain(|character| character.is_alphanumeric() || "-_".contains(character));
        let numbered = (1..).map(|number| format!("{slug}-{number}"));
        let mut candidates = std::iter::once(slug.clone()).chain(numbered);
        let unused = candidates.find(|anchor| !anchors.contains(anchor));
        anchors.extend(unused);
    }
    anchors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_lead_to_files_and_headings() {
        let text =
            "# F\n[a](b.md#c), [d](../README.md), [e](#f), [g](https://h/i), [j](k.md), [q](#c)";
        let inner = "[n](../b.md), [o](../../README.md), [p](../README.md), [r](../b.md#f)";
        let tree = Tree::of(&[
            ("README.md", "[l](docs/m.md)"),
            ("docs/a.md", text),
            ("docs/b.md", "## C"),
            ("docs/x/y.md", inner),
        ]);
        assert_eq!(
            in_documents(&tree),
            [
                "README.md links to docs/m.md, which does not exist",
                "docs/a.md links to docs/k.md, which does not exist",
                "docs/a.md links to docs/a.md#c, which does not exist",
                "docs/x/y.md links to docs/README.md, which does not exist",
                "docs/x/y.md links to docs/b.md#f, which does not exist",
            ]
        );
    }

    #[test]
    fn anchors_come_from_headings_outside_code() {
        let page = "# The node's `pod_ip`\n```sh\n# comment\n```\n## Limits\n### Limits";
        let expected = ["limits", "limits-1", "the-nodes-pod_ip"];
        assert_eq!(Vec::from_iter(anchors(page)), expected);
    }

    #[test]
    fn sources_name_sections_that_exist() {
        let alerts = "See docs/a.md#b. Then docs/a.md#c.";
        let tree = Tree::of(&[("alerts.yaml", alerts), ("docs/a.md", "# B")]);
        let expected = ["alerts.yaml links to docs/a.md#c, which does not exist"];
        assert_eq!(in_sources(&tree), expected);
    }

    #[test]
    fn a_page_outside_the_summary_is_found() {
        let tree = Tree::of(&[(SUMMARY, "[a](a.md)"), ("docs/a.md", ""), ("docs/b.md", "")]);
        assert_eq!(summary(&tree), ["docs/SUMMARY.md does not list docs/b.md"]);
    }
}
