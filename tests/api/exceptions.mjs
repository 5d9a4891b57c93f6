// The known breaks of a release's API. Their file has paragraphs: a comment with the reason, then a break on each line.

/**
 * @param {string} text
 * @returns {string[]}
 */
export function parseExceptions(text) {
  return text.split(/\n{2,}/).flatMap((paragraph) => {
    const breaks = paragraph.split("\n").filter((line) => line && !line.startsWith("#"));
    if (breaks.length > 0 && !paragraph.startsWith("#")) throw new Error(`"${breaks[0]}" needs a reason above it`);
    return breaks;
  });
}

/**
 * A complaint for each break that is no exception, and for each exception that is no break.
 * @param {Map<string, string>} breaks
 * @param {string[]} exceptions
 */
export function complaints(breaks, exceptions) {
  const unknown = [...breaks].filter(([name]) => !exceptions.includes(name));
  return [
    ...unknown.map(([name, explanation]) => [name, ...explanation.split("\n").filter(Boolean)].join("\n    ")),
    ...exceptions.filter((it) => !breaks.has(it)).map((it) => `this exception is no longer needed: ${it}`),
  ];
}
