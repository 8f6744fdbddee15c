// Format measurements and times for display. Every function returns a dash for an unknown value.

export const UNKNOWN = "–";

const known = (format) => (value) => (value == null || Number.isNaN(value) ? UNKNOWN : format(value));

/** Three significant digits, but whole numbers in full. */
export const number = known((value) =>
  value.toLocaleString("en", Math.abs(value) >= 100 ? { maximumFractionDigits: 0 } : { maximumSignificantDigits: 3 }),
);

export const compact = known((value) =>
  value.toLocaleString("en", { notation: "compact", maximumSignificantDigits: 3 }),
);

export const percent = known((ratio) =>
  ratio > 0 && ratio < 0.001 ? "< 0.1%" : `${number(+(ratio * 100).toFixed(1))}%`,
);

export const bytes = known((value) => {
  const power = Math.min(5, Math.floor(Math.log2(Math.max(1, Math.abs(value))) / 10));
  return `${number(value / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB", "PiB"][power]}`;
});

export const milliseconds = known((ms) => (ms < 1000 ? `${number(+ms.toFixed(3))} ms` : seconds(ms / 1000)));

export const seconds = known((value) => {
  if (value > 0 && value < 1) return milliseconds(value * 1000);
  if (value < 60) return `${number(+value.toFixed(1))} s`;
  const [size, unit, smallSize, smallUnit] =
    value < 3600 ? [60, "min", 1, "s"] : value < 86400 ? [3600, "h", 60, "min"] : [86400, "d", 3600, "h"];
  const remainder = Math.floor((value % size) / smallSize);
  return `${Math.floor(value / size)} ${unit}${remainder ? ` ${remainder} ${smallUnit}` : ""}`;
});

/** "5 min ago" or "in 2 h". Times are anything that `new Date` accepts. */
export const relativeTime = known((time) => {
  const age = (Date.now() - new Date(time)) / 1000;
  if (Math.abs(age) < 60) return age > -10 ? "just now" : "in under 1 min";
  const span = seconds(Math.abs(age)).split(" ").slice(0, 2).join(" ");
  return age > 0 ? `${span} ago` : `in ${span}`;
});

// All times are in UTC, like those in messages and commands. A local time is ambiguous when the clocks go back.
const timeFormat = (options) => {
  const formatter = new Intl.DateTimeFormat("en", { hourCycle: "h23", timeZone: "UTC", ...options });
  return known((time) => formatter.format(new Date(time)));
};
const DAY = { month: "short", day: "numeric" };
const MINUTE = { hour: "2-digit", minute: "2-digit" };

export const day = timeFormat(DAY);
export const clock = timeFormat(MINUTE);
export const dateTime = timeFormat({ ...DAY, ...MINUTE, second: "2-digit", timeZoneName: "short" });

export const plural = (count, noun) => `${number(count)} ${noun}${count === 1 ? "" : "s"}`;

/** "lastBackupName" becomes "Last backup name". */
export function words(identifier) {
  const text = identifier
    .replace(/([a-z0-9])([A-Z])/g, "$1 $2")
    .replace(/[-_]/g, " ")
    .toLowerCase();
  return text
    .replace(/^./, (first) => first.toUpperCase())
    .replace(/\b(wal|id|pid|lsn|sql)\b/gi, (w) => w.toUpperCase());
}

const UNITS = { Bytes: bytes, Ms: milliseconds, Seconds: seconds, Percent: (value) => percent(value / 100) };

/** Return the label and text of a value whose key ends in its unit, such as `sizeBytes`. */
export function measurement(key, value) {
  if (typeof value === "boolean") return [words(key), value ? "Yes" : "No"];
  if (typeof value !== "number") return [words(key), value || UNKNOWN];
  const unit = Object.keys(UNITS).find((suffix) => key.endsWith(suffix));
  if (unit) return [words(key.slice(0, -unit.length)), UNITS[unit](value)];
  return [words(key), /(^p?id|Id|Pid)$/.test(key) ? String(value) : number(value)];
}
