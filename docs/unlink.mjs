// An mdBook preprocessor. The contributors' pages are not in the book, so it replaces each link to one of them with the
// link's text and the page's path in the repository.

import { posix } from "node:path";
import { json } from "node:stream/consumers";

const LINK = /\[([^[\]]+)\]\(((?:\.\.\/)*(?:design|development)\/[\w-]+\.md)(?:#[\w-]+)?\)/g;

function unlink(items) {
  for (const { Chapter: page } of items) {
    if (!page) continue;
    const directory = posix.join("docs", posix.dirname(page.path));
    page.content = page.content.replace(LINK, (_, text, target) => `${text} (\`${posix.join(directory, target)}\`)`);
    unlink(page.sub_items);
  }
}

// mdBook first calls `supports RENDERER`, which succeeds for every renderer.
if (process.argv[2] !== "supports") {
  const [, book] = await json(process.stdin);
  unlink(book.items);
  process.stdout.write(JSON.stringify(book));
}
