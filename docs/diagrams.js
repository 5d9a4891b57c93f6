// Draws the manual's Mermaid diagrams. The library is large, so only pages with a diagram load it.
{
  const diagrams = [...document.querySelectorAll("code.language-mermaid")].map((code) => {
    const diagram = document.createElement("div");
    diagram.textContent = code.textContent;
    // The diagrams' lines are dark, also in the book's dark themes.
    diagram.style.cssText = "background: white; padding: 1em; text-align: center";
    code.parentElement?.replaceWith(diagram);
    return diagram;
  });
  if (diagrams.length > 0) {
    const library = document.createElement("script");
    library.src = new URL("mermaid.js", /** @type {HTMLScriptElement} */ (document.currentScript).src).href;
    library.onload = () => Reflect.get(window, "mermaid").run({ nodes: diagrams });
    document.head.append(library);
  }
}
