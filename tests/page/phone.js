// What a thumb can reach. These functions run in the page, so each stands by itself.

/** Describes each control of the open dialog, or else of the view and its menus, that is cut off or covered. */
export function unreachable() {
  const scope = document.querySelector("dialog[open]") ?? document;
  const isClipped = (control) => {
    const { left, right } = control.getBoundingClientRect();
    const frame = (control.closest(".scroller, dialog") ?? document.documentElement).getBoundingClientRect();
    return left < Math.max(frame.left, 0) - 1 || right > Math.min(frame.right, innerWidth) + 1;
  };
  const isCovered = (control) => {
    control.scrollIntoView({ block: "center" });
    const [{ x, y, width, height }] = control.getClientRects();
    const stack = document.elementsFromPoint(x + width / 2, y + height / 2);
    // A toast covers what is below it only until it is closed.
    return !control.contains(stack.find((it) => !it.closest(".tray") || control.closest(".tray")));
  };
  const faults = [];
  const examine = (within) => {
    for (const control of within.querySelectorAll("a, button, input, select, textarea, summary")) {
      if (!control.checkVisibility() || control.closest(".skip, .xterm")) continue;
      const fault = isClipped(control) ? "cut off" : isCovered(control) && "covered";
      if (fault) faults.push(`${fault}: ${control.outerHTML}`);
    }
  };
  const scrolled = scrollY;
  examine(scope);
  for (const menu of scope.querySelectorAll(".menu:not([open])")) {
    menu.open = true;
    examine(menu);
    menu.open = false;
  }
  scrollTo(0, scrolled);
  return faults;
}

/** Presses a button that opens a dialog, unless one with its label has been pressed before. Returns that label. */
export async function openNextDialog() {
  window.openedDialogs ??= new Set();
  const buttons = [...document.querySelectorAll("button[aria-haspopup=dialog]:enabled")];
  const button = buttons.find((it) => !window.openedDialogs.has(it.textContent));
  if (!button || document.querySelector("dialog[open]")) return null;
  window.openedDialogs.add(button.textContent);
  button.click();
  await new Promise(requestAnimationFrame);
  return button.textContent;
}

export async function closeDialog() {
  document.querySelector("dialog[open]")?.dispatchEvent(new Event("cancel"));
  await new Promise(requestAnimationFrame);
}
