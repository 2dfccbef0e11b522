// Keeps users' text from reordering the text around it.

import { options } from "preact";

const BIDIRECTIONAL_CONTROLS = /\p{Bidi_Control}/gu;
/** The attributes that people read. The others, such as `value` and `href`, must keep the exact text. */
const READ_ATTRIBUTES = ["title", "aria-label", "placeholder"];

/** Replaces each bidirectional control by its escape, such as `\u{202e}`, as the command line does. */
export function spellControls(text: string): string {
  return text.replace(BIDIRECTIONAL_CONTROLS, (control) => `\\u{${control.charCodeAt(0).toString(16)}}`);
}

/** Applies `spellControls` to all that Preact renders from now on, so that no page can forget it. */
export function spellControlsWhenRendering(): void {
  const previous = options.vnode;
  options.vnode = (vnode) => {
    // Preact keeps the content of a text node in its `props`.
    const node: { props: unknown } = vnode;
    if (typeof node.props === "string") {
      node.props = spellControls(node.props);
    } else if (typeof vnode.type === "string") {
      const attributes = node.props as Record<string, unknown>;
      for (const name of READ_ATTRIBUTES) {
        const value = attributes[name];
        if (typeof value === "string") {
          attributes[name] = spellControls(value);
        }
      }
    }
    previous?.(vnode);
  };
}
