/** Calls `onLine` for each line. Newer versions of `readline` also split at U+2028, which JSON may contain. */
export function readLines(input, onLine) {
  let rest = "";
  return input.setEncoding("utf8").on("data", (text) => {
    const lines = (rest + text).split("\n");
    rest = lines.pop();
    for (const line of lines) onLine(line);
  });
}
