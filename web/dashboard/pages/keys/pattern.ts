// Searches with `*`, `?` and `[…]`, as in Redis' SCAN. A key may have these in its name, so a pattern also finds the keys that start with its text.

const WILDCARD = /[*?[]/;

export function isPattern(search: string): boolean {
  return WILDCARD.test(search);
}

/** What every match starts with. */
export function literalStart(search: string): string {
  const end = search.search(WILDCARD);
  // A backslash before the wildcard escapes it, and is no part of the key.
  return end < 0 ? search : search.slice(0, end).replace(/\\+$/, "");
}

/** For a model whose server filters only by prefix. */
export function matcher(search: string): (key: string) => boolean {
  const escaped = (text: string) => text.replace(/[\\^$.*+?()[\]{}|/]/g, "\\$&");
  const translate = (token: string) => ({ "*": ".*", "?": "." })[token] ?? (/^\[.+\]$/s.test(token) ? token : escaped(token.replace(/^\\(?=[*?[])/, "")));
  const source = search.replace(/\*+/g, "*").replace(/\\[*?[]|\[[^\]\\]+\]|./gsu, translate);
  try {
    const pattern = new RegExp(`^${source}$`, "su");
    return (key) => key.startsWith(search) || pattern.test(key);
  } catch {
    // A range such as [z-a] is no valid expression.
    return (key) => key.startsWith(search);
  }
}
