// Draws a page's `mermaid` code blocks, as a git host does. The library is large, so only such pages load it.

const blocks = document.querySelectorAll("code.language-mermaid");
if (blocks.length > 0) {
  const library = document.createElement("script");
  library.src = `${path_to_root}mermaid/mermaid.tiny.js`;
  library.onload = () => {
    for (const block of blocks) {
      const diagram = document.createElement("div");
      diagram.className = "mermaid";
      diagram.textContent = block.textContent;
      block.parentElement.replaceWith(diagram);
    }
    mermaid.initialize({ startOnLoad: false });
    mermaid.run();
  };
  document.head.append(library);
}
