// Numbers and times as text. Times are in the browser's zone, and can be pasted into `--at`.

export const count = (number) => number.toLocaleString("en-US");

export const plural = (number, noun) => `${count(number)} ${noun}${number === 1 ? "" : "s"}`;

export function bytes(size) {
  for (const [unit, name] of [[2 ** 30, "GiB"], [2 ** 20, "MiB"], [2 ** 10, "KiB"]]) {
    if (size >= unit) return `${Number((size / unit).toFixed(size < 100 * unit ? 1 : 0))} ${name}`;
  }
  return `${size} B`;
}

export function rate(perMinute) {
  if (perMinute > 0 && perMinute < 0.05) return "<0.1";
  return perMinute < 10 ? perMinute.toFixed(1) : count(Math.round(perMinute));
}

export function duration(ms) {
  for (const [unit, name] of [[86_400_000, "day"], [3_600_000, "hour"], [60_000, "minute"]]) {
    if (ms >= 1.95 * unit) return plural(Math.round(ms / unit), name);
  }
  return plural(Math.max(0, Math.round(ms / 1000)), "second");
}

export const ago = (ms) => `${duration(Date.now() - ms)} ago`;

const CLOCK = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium" });
const DAY = new Intl.DateTimeFormat("en-US", { month: "short", day: "numeric" });
const ISO_DAY = new Intl.DateTimeFormat("sv-SE");
const OFFSET = new Intl.DateTimeFormat("en-US", { timeZoneName: "longOffset" });

export const ZONE = CLOCK.resolvedOptions().timeZone;

/** Rounds up, so that `--at` with a change's time includes the change. */
const second = (ms) => Math.ceil(ms / 1000) * 1000;

export const clock = (ms) => CLOCK.format(second(ms));

/** `UTC`, or the offset at that time, such as `+01:00`. */
export const zone = (ms) => OFFSET.format(second(ms)).split("GMT")[1].replace("+00:00", "") || "UTC";

/** The date; empty for today. */
export function day(ms) {
  const [then, now] = [new Date(second(ms)), new Date()];
  if (then.toDateString() === now.toDateString()) return "";
  return (then.getFullYear() === now.getFullYear() ? DAY : ISO_DAY).format(then);
}

export const time = (ms) => `${day(ms)} ${clock(ms)} ${zone(ms)}`.trim();

export const utc = (ms) => new Date(ms).toISOString().replace(".000", "");

/** A moment of the server: its time, or else its revision. */
export const moment = (at) => (at.time_ms === null ? `revision ${at.revision}` : time(at.time_ms));

export const fullName = (named) =>
  [named.resource, named.namespace, named.name].filter(Boolean).join("/");
