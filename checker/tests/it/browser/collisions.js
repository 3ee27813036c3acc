// Lists the pairs of visible texts that overlap on the screen, or that form one word when a row is
// copied or read aloud.
(() => {
  const texts = [];
  const walker = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  while (walker.nextNode()) {
    const node = walker.currentNode;
    if (!node.parentElement.checkVisibility() || node.parentElement.closest(".printed, pre")) continue;
    const range = document.createRange();
    range.selectNode(node);
    const row = node.parentElement.closest("li, p, summary");
    texts.push({ text: node.data, row, boxes: node.data.trim() ? [...range.getClientRects()] : [] });
  }
  const overlap = (a, b) =>
    Math.min(a.right, b.right) - Math.max(a.left, b.left) > 1 &&
    Math.min(a.bottom, b.bottom) - Math.max(a.top, b.top) > 2;
  const found = [];
  texts.forEach((one, index) => {
    const next = texts[index + 1];
    if (one.row && one.row === next?.row && /\w$/.test(one.text) && /^[\w(]/.test(next.text)) {
      found.push(`joined: ${one.text}|${next.text}`);
    }
    for (const other of texts.slice(index + 1)) {
      if (one.boxes.some((a) => other.boxes.some((b) => overlap(a, b)))) {
        found.push(`overlap: ${one.text}|${other.text}`);
      }
    }
  });
  return found;
})()
