// How the page is built: one script and one style sheet. The files have plain names, and the node that serves them puts a
// hash into the address; see node/api/src/page.rs.
import { defineConfig } from "vite";
import { gzipAsync } from "@gfx/zopfli";
import { writeFileSync } from "node:fs";
import { join } from "node:path";

const OUT = process.env.RELAIS_PAGE_OUT ?? "built";
const NOTICES = `/*! Includes, under the MIT licence (https://opensource.org/license/mit): Preact (c) 2015-present Jason Miller;
Signals (c) 2022-present Preact Team; uPlot (c) 2022 Leon Sorokin; dagre and graphlib (c) 2012-2014 Chris Pettitt;
Papa Parse (c) 2015 Matthew Holt; Anser (c) 2012 Ionică Bizău; lowlight and devlop (c) Titus Wormer.
Under the ISC licence (https://opensource.org/license/isc): Lucide (c) Lucide Contributors, in part from Feather (MIT) (c) Cole Bemis.
Under the BSD 3-Clause licence (https://opensource.org/license/bsd-3-clause): highlight.js (c) 2006 Ivan Sagalaev */`;

/** Leaves out what only matters across origins, and puts a packed file beside each that is served. */
function packed() {
  return {
    name: "packed",
    transformIndexHtml: { order: "post", handler: (html) => html.replaceAll(" crossorigin", "") },
    async writeBundle(_, bundle) {
      for (const file of Object.values(bundle)) {
        if (!/\.(js|css)$/.test(file.fileName)) continue;
        const text = file.type === "chunk" ? file.code : file.source;
        writeFileSync(join(OUT, `${file.fileName}.gz`), await gzipAsync(text, { numiterations: 15 }));
      }
    },
  };
}

/** While the page is worked on, a running node answers for the API: `RELAIS_API=http://… npm run dev`. */
const api = {
  target: process.env.RELAIS_API ?? "http://127.0.0.1:7700",
  changeOrigin: true,
  // The node refuses what another site's page asks for.
  configure: (proxy) => proxy.on("proxyReq", (request) => request.removeHeader("origin")),
};
const rooted = {
  name: "rooted",
  apply: "serve",
  transformIndexHtml: (html) => html.replace('<base href="./">', '<base href="/">'),
};

export default defineConfig({
  base: "./",
  plugins: [packed(), rooted],
  oxc: { jsx: { runtime: "automatic", importSource: "preact" } },
  server: { proxy: { "/v1": api, "/metrics": api } },
  build: {
    outDir: OUT,
    emptyOutDir: true,
    target: "es2022",
    modulePreload: false,
    assetsInlineLimit: 0,
    cssCodeSplit: false,
    chunkSizeWarningLimit: 1_000,
    rollupOptions: {
      output: {
        // The licence of the libraries asks that their notices stay with their code.
        postBanner: NOTICES,
        entryFileNames: "assets/page.js",
        assetFileNames: "assets/page[extname]",
      },
    },
  },
});
