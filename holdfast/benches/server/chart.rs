//! The chart of the comparison: one horizontal bar for each ratio, with a mark at its target.

use std::fmt::Write as _;

const WIDTH: f64 = 760.0;
/// The left edge of the bars, and the length of the longest.
const LEFT: f64 = 290.0;
const LENGTH_MAX: f64 = 410.0;
const TOP: f64 = 44.0;
const ROW: f64 = 30.0;

pub(crate) struct Bar {
    /// Plain text without markup characters.
    pub(crate) title: &'static str,
    pub(crate) ratio: f64,
    pub(crate) target: f64,
}

pub(crate) fn svg(bars: &[Bar]) -> String {
    let longest = bars.iter().map(|bar| bar.ratio.max(bar.target)).fold(1.0, f64::max);
    let x = |ratio: f64| LEFT + ratio / longest * LENGTH_MAX;
    let bottom = TOP + ROW * bars.len() as f64;
    let (height, one) = (bottom + 30.0, x(1.0));
    let mut svg = format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" font-family="sans-serif" font-size="13">
<rect width="{WIDTH}" height="{height}" fill="#fff"/>
<text x="16" y="24" font-weight="bold">Holdfast relative to Electric's single node. Orange marks are the targets.</text>
"##
    );
    for (number, Bar { title, ratio, target }) in bars.iter().enumerate() {
        let y = TOP + ROW * number as f64;
        let _ = writeln!(
            svg,
            r##"<g transform="translate(0 {y})"><text x="{:.0}" y="15" text-anchor="end">{title}</text>
<rect x="{LEFT}" width="{:.0}" height="20" fill="#4a78b0"/><rect x="{:.0}" y="-3" width="3" height="26" fill="#e07b00"/>
<text x="{:.0}" y="15">{ratio:.2}</text></g>"##,
            LEFT - 10.0,
            x(*ratio) - LEFT,
            x(*target) - 1.0,
            x(ratio.max(*target).max(1.0)) + 8.0,
        );
    }
    let _ = writeln!(
        svg,
        r##"<path d="M{one:.0} {:.0}V{bottom}" stroke="#222" stroke-dasharray="3 3"/>
<text x="{one:.0}" y="{:.0}" text-anchor="middle">Electric = 1</text>
</svg>"##,
        TOP - 6.0,
        bottom + 16.0,
    );
    svg
}
