//! Draws the README's chart from the tables of the performance page, so that the two always agree.

const PAGE: &str = include_str!("../../../docs/reference/performance.md");

/// The title of each line of the chart, and for each panel its row of the page and its caption.
const LINES: [(&str, [(&str, &str); 4]); 2] = [
    (
        "Requests per second: longer is better",
        [
            ("put", "puts, 64 clients"),
            ("get", "gets, 64 clients"),
            ("three members with mutual TLS: put", "puts, three members, TLS"),
            ("put, 1 client", "puts, one client"),
        ],
    ),
    (
        "150,000 objects of 8 kB under updates: shorter is better",
        [
            ("objects: p99", "p99 latency, ms"),
            ("objects: peak resident memory", "memory with mapped files, MiB"),
            ("objects: size on disk, once idle", "disk once idle, MiB"),
            ("objects: restart after `kill -9`", "restart after a crash, s"),
        ],
    ),
];
const SERVERS: [(&str, &str); 2] = [("etcd", "#8c959f"), ("Engram", "#1a7f37")];
const BAR_WIDTH_MAX: f64 = 84.0;

const HEAD: &str = r##"<svg xmlns="http://www.w3.org/2000/svg" width="820" height="204" viewBox="0 0 820 204" font-family="Helvetica, Arial, sans-serif" font-size="13" fill="#1f2328">
  <title>Engram beside etcd</title>
  <rect width="820" height="204" rx="8" fill="#f6f8fa"/>
"##;

/// Returns etcd's and Engram's figures in the only row with this name, without their spreads.
fn find_figures(name: &str) -> [&'static str; 2] {
    let start = format!("| {name} |");
    let rows = Vec::from_iter(PAGE.lines().filter(|line| line.starts_with(&start)));
    let [row] = rows[..] else { panic!("the page has {} rows named {name:?}", rows.len()) };
    let cells = Vec::from_iter(row.split('|'));
    [cells[3], cells[4]].map(|cell| cell.split_whitespace().next().expect("a figure"))
}

fn draw_panel(row: &str, caption: &str) -> Vec<String> {
    let figures = find_figures(row);
    let values = figures.map(|it| it.replace(',', "").parse::<f64>().expect("a number"));
    let mut parts = vec![format!("<text>{caption}</text>")];
    for (index, (server, colour)) in SERVERS.into_iter().enumerate() {
        let width = BAR_WIDTH_MAX * values[index] / values[0].max(values[1]);
        let top = 8 + 18 * index;
        let baseline = top + 12;
        parts.push(format!(r#"<text y="{baseline}">{server}</text>"#));
        parts.push(format!(
            r#"<rect x="52" y="{top}" width="{width:.0}" height="14" fill="{colour}"/>"#
        ));
        let figure = figures[index];
        parts.push(format!(r#"<text x="{:.0}" y="{baseline}">{figure}</text>"#, 57.0 + width));
    }
    parts
}

#[test]
fn generated_page_of_the_chart_has_the_published_figures() {
    let mut elements = Vec::new();
    for (line, (title, panels)) in LINES.into_iter().enumerate() {
        let top = 24 + 98 * line;
        elements.push(format!(r#"<text x="14" y="{top}" font-weight="bold">{title}</text>"#));
        for (column, (row, caption)) in panels.into_iter().enumerate() {
            let position = format!("translate({} {})", 14 + 202 * column, top + 24);
            let panel = draw_panel(row, caption).concat();
            elements.push(format!(r#"<g transform="{position}">{panel}</g>"#));
        }
    }
    let chart = format!("{HEAD}  {}\n</svg>\n", elements.join("\n  "));
    rig::generated::check_page("docs/images/performance.svg", &chart);
}
