//! The chart of the comparison: one horizontal bar for each ratio, which starts at 1 on a logarithmic axis.

use std::fmt::Write as _;

use super::results::{Comparison, rounded};

const WIDTH: f64 = 900.0;
/// The right edge of the names of the other systems.
const NAMES: f64 = 490.0;
/// The extent of the axis, which leaves space for a ratio on both sides.
const LEFT: f64 = 545.0;
const LENGTH: f64 = 305.0;
const TOP: f64 = 44.0;
const BAR: f64 = 22.0;
/// The space between workloads.
const GAP: f64 = 10.0;

pub(super) fn svg(comparisons: &[Comparison]) -> String {
    let ratios = || {
        comparisons
            .iter()
            .flat_map(|row| row.peers().map(|other| row.ratio(other)))
    };
    let (lowest, highest) = (ratios().fold(0.5, f64::min), ratios().fold(2.0, f64::max));
    let x = |ratio: f64| LEFT + (ratio / lowest).ln() / (highest / lowest).ln() * LENGTH;
    let (one, mut y, mut bars) = (x(1.0), TOP, String::new());
    for comparison in comparisons.iter().filter(|row| row.peers().next().is_some()) {
        let _ = writeln!(
            bars,
            r##"<path d="M16 {}H{}" stroke="#ddd"/><text x="16" y="{}">{}</text>"##,
            y - GAP / 2.0,
            WIDTH - 16.0,
            y + 15.0,
            comparison.row.title
        );
        for other in comparison.peers() {
            let ratio = comparison.ratio(other);
            let end = x(ratio);
            let (colour, label, anchor) = if ratio < 1.0 {
                ("#4a78b0", end - 6.0, "end")
            } else {
                ("#e07b00", end + 6.0, "start")
            };
            let _ = writeln!(
                bars,
                r#"<g transform="translate(0 {y})"><text x="{NAMES}" y="15" text-anchor="end">{}</text>
<rect x="{:.0}" y="2" width="{:.0}" height="17" fill="{colour}"/><text x="{label:.0}" y="15" text-anchor="{anchor}">{}</text></g>"#,
                other.system,
                end.min(one),
                (end - one).abs(),
                rounded(ratio),
            );
            y += BAR;
        }
        y += GAP;
    }
    let (height, top, caption) = (y + 26.0, TOP - GAP / 2.0, y + 14.0);
    format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" font-family="sans-serif" font-size="13">
<rect width="{WIDTH}" height="{height}" fill="#fff"/>
<text x="16" y="24" font-weight="bold">Holdfast's cost relative to other servers. Lower is better; the scale is logarithmic.</text>
{bars}<path d="M{one:.0} {top}V{y}" stroke="#222"/>
<text x="{one:.0}" y="{caption}" text-anchor="middle">equal cost</text>
</svg>
"##
    )
}
