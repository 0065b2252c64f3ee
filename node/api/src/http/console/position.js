// Parses the position that a user wants to go to.
import { localTime } from "./page.js";

const UNIT_MS = { s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 };
/** Includes the ages that the console prints. Not `M`, which is a month on the command line. */
const AGE = /^(\d+|\d+,\d{3}(?= days)) ?([smhdSHD]|min|(?:second|minute|hour|day)s?)(?: ago)?$/;
/** RFC 3339 has four digits for the year. */
const TIME_LIMIT_MS = Date.UTC(10_000, 0);
const DATE_AND_TIME = /^(?:(\d{4}-\d\d-\d\d)(?:[T ]|$))?(?:(\d\d?)(:\d\d(?::\d\d(?:\.\d+)?)?) ?(Z|[+-]\d\d:?\d\d)?)?$/i;

/**
 * Accepts an offset, an age such as `15m`, and a date, a time of today, or both. Without a zone, a time is local.
 * @param {string} input
 * @param {number} now
 * @returns {{offset: number} | {time: Date} | undefined}
 */
export function parsePosition(input, now) {
  const text = input.trim();
  const offset = text.match(/^(\d[\d,]*)(?:~\d+)?$/);
  if (offset) {
    const number = Number(offset[1].replaceAll(",", ""));
    return Number.isSafeInteger(number) ? { offset: number } : undefined;
  }
  const age = text.replace(/^(just )?now$/, "0s").match(AGE);
  const ageMs = age ? Number(age[1].replace(",", "")) * UNIT_MS[age[2][0].toLowerCase()] : 0;
  const milliseconds = age ? now - ageMs : text ? parseTime(text, now) : NaN;
  return milliseconds < TIME_LIMIT_MS ? { time: new Date(Math.max(0, milliseconds)) } : undefined;
}

function parseTime(text, now) {
  const found = text.match(DATE_AND_TIME);
  if (!found) return NaN;
  const [, date = localTime(now).slice(0, 10), hour = "0", rest = ":00", zone = ""] = found;
  // `Date.parse` turns February 30 into a day of March.
  if (!new Date(date).toJSON()?.startsWith(date)) return NaN;
  return Date.parse(`${date}T${hour.padStart(2, "0")}${rest}${zone.toUpperCase().replace(/(\d\d)(\d\d)/, "$1:$2")}`);
}
