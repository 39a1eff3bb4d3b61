// Sphinx ranks a word in any heading alike, and then sorts by title.
// Prefer pages whose own title has the word, and list the design pages after the manual.
document.addEventListener("DOMContentLoaded", () => {
  if (typeof Scorer === "undefined") return; // not the search page
  const stemmer = new Stemmer();
  const stems = (text) => splitQuery(text.toLowerCase()).map((word) => stemmer.stemWord(word));
  const wanted = stems(new URLSearchParams(location.search).get("q") ?? "");

  Scorer.score = ([page, title, anchor, , score]) => {
    if (page.startsWith("docs/design/")) return score - 100;
    const isInPageTitle = !anchor && wanted.every((stem) => stems(title).includes(stem));
    return isInPageTitle ? score + 10 : score;
  };
});
