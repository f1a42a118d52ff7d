// Formats figures as text. A figure that the broker did not report is shown as a dash, never as zero.

/** @typedef {number | null | undefined} Figure */

export const ABSENT = "–";

const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const tenths = new Intl.NumberFormat("en", { maximumFractionDigits: 1 });
const short = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
const clock = new Intl.DateTimeFormat("en", { timeStyle: "medium", hourCycle: "h23" });

/** @type {(format: (value: number) => string) => (value: Figure) => string} */
const optional = (format) => (value) => (typeof value === "number" ? format(value) : ABSENT);

export const count = optional(whole.format);
export const compact = optional(short.format);
export const rate = optional((value) => `${(value < 100 ? tenths : whole).format(value)}/s`);

export const bytes = optional((value) => {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(value, 1)) / 10), units.length - 1);
  return `${tenths.format(value / 1024 ** power)} ${units[power]}`;
});

export const duration = optional((value) => {
  const seconds = Math.max(0, Math.floor(value));
  const [minutes, hours, days] = [60, 3600, 86_400].map((unit) => Math.floor(seconds / unit));
  if (days > 0) return `${days} d ${hours % 24} h`;
  if (hours > 0) return `${hours} h ${minutes % 60} min`;
  return minutes > 0 ? `${minutes} min` : `${seconds} s`;
});

/** Takes milliseconds since 1970, and gives local time. */
export const dateTime = optional((ms) =>
  new Date(ms).toLocaleString("en", { dateStyle: "medium", timeStyle: "medium", hourCycle: "h23" }),
);

export const clockTime = optional((ms) => clock.format(ms));

/** @type {(number: number, singular: string, several?: string) => string} */
export const plural = (number, singular, several = `${singular}s`) =>
  `${count(number)} ${number === 1 ? singular : several}`;

/** @param {string} name */
export const exchangeName = (name) => name || "(default exchange)";
