/** A misspelled option would silently have no effect. `names` are separated by white space. */
export function requireKnown(subject: string, options: object | undefined, names: string): void {
  const known = names.split(/\s+/);
  const unknown = Object.keys(options ?? {}).find((name) => !known.includes(name));
  if (unknown) throw new TypeError(`${subject} has no option ${unknown}; it has ${known.join(", ")}`);
}
