//! Renders the tables of `docs/reference/settings.md`. Each follows a line `<!-- settings: SECTION, ... -->`.

use std::collections::HashSet;

use crate::config::*;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/settings.md");

fn all_settings() -> impl Iterator<Item = &'static Setting> {
    let roles = [
        ServerConfig::table(),
        StandaloneStoreConfig::table(),
        ApiServerConfig::table(),
        ControllerManagerConfig::table(),
        SchedulerConfig::table(),
        CloudConfig::table(),
        NodeConfig::table(),
    ];
    roles.into_iter().flatten()
}

fn row(setting: &Setting) -> String {
    let default = &setting.shown_default;
    format!("| `{}` | {default} | {} |\n", setting.key, setting.help)
}

fn render(page: &str) -> String {
    let mut rendered = String::new();
    let mut lines = page.split_inclusive('\n').peekable();
    while let Some(line) = lines.next() {
        rendered.push_str(line);
        let Some(sections) = line.strip_prefix("<!-- settings: ") else {
            continue;
        };
        while lines.next_if(|line| line.starts_with('|')).is_some() {}
        rendered.push_str("| Setting | Default | Meaning |\n|---|---|---|\n");
        for section in sections.trim_end_matches(" -->\n").split(", ") {
            let mut seen = HashSet::new();
            let settings = all_settings().filter(|setting| setting.section == section);
            rendered.extend(settings.map(row).filter(|row| seen.insert(row.clone())));
            assert!(!seen.is_empty(), "no setting is in the section {section}");
        }
    }
    rendered
}

#[test]
fn the_settings_page_matches_the_declarations() {
    let page = fs::read_to_string(PAGE).unwrap();
    let rendered = render(&page);
    for setting in all_settings() {
        let section = setting.section;
        assert!(rendered.contains(&row(setting)), "no table has {section}");
    }
    if std::env::var_os("UPDATE_DOCS").is_some() {
        fs::write(PAGE, rendered).unwrap();
    } else {
        let advice = "edit the declarations, and run this test with UPDATE_DOCS=1";
        assert!(
            page == rendered,
            "docs/reference/settings.md differs: {advice}"
        );
    }
}
