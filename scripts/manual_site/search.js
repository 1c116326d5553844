// Replaces Zensical's search worker, which finds only sections that have every word of a query, in
// that very form. This one ranks sections by BM25 over the stems of any of the words.
// The messages are those of the pinned Zensical: tests/docs/test_site.py shows that they still fit.

const [SETUP, READY, QUERY, RESULT] = [0, 1, 2, 3];
const MAX_RESULTS = 20;
/** These words of a question say nothing about its subject. */
const STOP_WORDS = new Set(
  `a an and are as at be by can do does for from how i if in is it my of on or s t that the to what
  when where which while why with you your`.split(/\s+/),
);
/** Matches HTML's tags and entities, too, so that their letters aren't taken for words. */
const WORD_OR_MARKUP = /<[^>]*>|&#?\w+;|(?<word>[\p{L}\p{N}_]+)/gu;

let search;

self.onmessage = async ({ data: { type, data } }) => {
  if (type === SETUP) {
    search = await createSearch(data.items);
    self.postMessage({ type: READY });
  } else if (type === QUERY) {
    const items = search(data.input);
    self.postMessage({ type: RESULT, data: { items, pagination: { total: items.length } } });
  }
};

/** Indexes the sections, and returns a function from a query to its results. */
async function createSearch(sections) {
  const { default: MiniSearch } = await import("./minisearch.js");
  const { stemmer } = await import("./stemmer.js");
  // A name such as FUNKER_MAX_BODY counts as its parts, and as a whole, which is much rarer.
  const termsOf = (word) =>
    [...new Set([...word.split("_"), word])]
      .filter((part) => part && !STOP_WORDS.has(part.toLowerCase()))
      .map(stemmer);
  const documents = sections.map(({ title, path, text }, id) => {
    return { id, title, path: path.join(" "), text };
  });
  const index = new MiniSearch({
    fields: ["title", "path", "text"],
    tokenize: (html) => wordsOf(html).map((word) => word[0]),
    processTerm: termsOf,
    searchOptions: {
      boost: { title: 2 },
      // The reader may still be typing the last word.
      prefix: (_, position, terms) => position === terms.length - 1,
    },
  });
  index.addAll(documents);

  /** Returns the places that Zensical marks. It begins an excerpt at the first. */
  function matchOf(field, { id, terms }) {
    const ranges = wordsOf(documents[id][field])
      .filter(([word]) => termsOf(word).some((term) => terms.includes(term)))
      .map(({ 0: word, index: start }) => ({ start, end: start + word.length, value: word.length }));
    return { field, value: { highlight: { ranges } } };
  }

  return (query) =>
    index
      .search(query)
      .slice(0, MAX_RESULTS)
      .map((hit) => ({ id: hit.id, matches: [matchOf("title", hit), matchOf("text", hit)] }));
}

function wordsOf(html) {
  return [...html.matchAll(WORD_OR_MARKUP)].filter(({ groups }) => groups.word);
}
