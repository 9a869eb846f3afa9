// The pure parts of the page, without a browser: JSON without a loss, the form's spec, the parts of an event stream.
import assert from "node:assert/strict";
import { dirname } from "node:path";
import { createServer } from "vite";

const root = dirname(import.meta.dirname);
// What the modules expect of a browser when they are loaded.
globalThis.document = { baseURI: "http://node/" };
globalThis.sessionStorage = { getItem: () => null };
globalThis.localStorage = { getItem: () => null };
globalThis.location = new URL("http://node/");
const server = await createServer({
  root,
  configFile: `${root}/vite.config.js`,
  logLevel: "error",
  server: { middlewareMode: true, hmr: false, ws: false },
  appType: "custom",
  optimizeDeps: { noDiscovery: true },
});

const tests = {
  async filesAreReadAsPeopleSaveThem() {
    const { contentOf } = await server.ssrLoadModule("/src/views/workflows/file_content.ts");
    const read = (name, bytes) => contentOf(name, new Response(bytes));
    const text = 'shop;amount\r\n"Café; Nord";12,50\r\n';
    const saved = [Buffer.from(text), Buffer.from(`\ufeff${text}`), Buffer.from(`\ufeff${text}`, "utf16le")];
    for (const bytes of saved) {
      assert.deepEqual(await read("a.CSV", bytes), {
        kind: "rows",
        rows: [
          ["shop", "amount"],
          ["Café; Nord", "12,50"],
        ],
        isCut: false,
      });
    }

    assert.equal((await read("a.txt", Buffer.from("Café!", "latin1"))).text, "Caf\ufffd!");
    assert.equal((await read("broken.csv", 'a,b\n"1,2\n')).kind, "text");
    assert.equal((await read("page.html", "<script>alert(1)</script>")).kind, "text");
    assert.equal((await read("a.zip", "PK\0\0")).kind, "binary");
    const long = await read("long.csv", "a,b\n".repeat(100_000));
    assert.deepEqual([long.rows.length, long.isCut], [201, true]);
  },
  async secretsAndCopiesSurviveTheForm() {
    const { build, like } = await server.ssrLoadModule("/src/views/submit/spec.ts");
    const rest = {
      name: null,
      queue: "default",
      priority: 50,
      timeout: null,
      labels: {},
      retry: { max_attempts: 1 },
      requires: { slots: 1, cpu: null, memory: null },
    };
    const payloads = {
      exec: {
        command: ["sh", "-c", "true"],
        env: { A: { secret: "db", file: true }, TZ: "null" },
        stdin: { secret: "db" },
      },
      copy: {
        from: { connection: "a", path: "x:y/", include: ["*.csv"], exclude: ["tmp/**"] },
        to: { path: "/srv" },
        mode: "sync",
        delete: { max: "5%" },
        dry_run: true,
        shards: 2,
      },
    };
    for (const [kind, payload] of Object.entries(payloads)) {
      assert.deepEqual(build(like({ ...rest, kind, payload, exact: { payload: JSON.stringify(payload) } })), {
        spec: { kind, payload },
        errors: {},
      });
    }
  },
  async noEdgePassesBehindABoxOrLeavesTheGraph() {
    const { BOX_HEIGHT, place } = await server.ssrLoadModule("/src/views/workflows/layout.ts");
    const needsOf = (at) =>
      [at - 4, at >> 1, (at * 7) % 11]
        .filter((need) => need >= 0 && need < at)
        .map((need) => [`s${need}`, "succeeded"]);
    const steps = Array.from({ length: 30 }, (_, at) => [`s${at}`, { needs: Object.fromEntries(needsOf(at)) }]);
    for (const isSideways of [false, true]) {
      const { width, height, boxWidth, centres, edges } = place(steps, isSideways);
      for (const { from, to, path } of edges) {
        const pieces = path
          .split(/[MCL]/)
          .slice(1)
          .map((piece) => piece.split(" ").map(Number));
        pieces.slice(1).forEach((piece, at) => {
          // A piece of a curve stays within the box around its points.
          const numbers = [...pieces[at].slice(-2), ...piece];
          const [xs, ys] = [0, 1].map((axis) => numbers.filter((_, place) => place % 2 === axis));
          const overlaps = (values, centre, size) =>
            Math.max(...values) > centre - size / 2 && Math.min(...values) < centre + size / 2;
          assert.ok(
            !centres.some(({ x, y }) => overlaps(xs, x, boxWidth) && overlaps(ys, y, BOX_HEIGHT)),
            `${from} to ${to} meets a box`,
          );
          assert.ok(
            Math.min(...numbers) > 0 && Math.max(...xs) < width && Math.max(...ys) < height,
            `${from} to ${to} is clipped`,
          );
        });
      }
    }
  },
  async waitingDoesNotFillATimeline() {
    const { timeScale } = await server.ssrLoadModule("/src/views/workflows/time_scale.ts");
    const { at, cuts } = timeScale(
      [0, 90_000],
      [
        [50_000, 50_100],
        [50_050, 50_200],
        [89_800, 90_000],
      ],
    );
    assert.deepEqual(cuts, [
      [0, 50_000],
      [50_200, 89_800],
    ]);
    assert.ok(at(50_200) - at(50_000) > 0.45);
    assert.deepEqual([at(0), at(90_000), timeScale([5, 5], []).at(5)], [0, 1, 0]);
  },
  async sourceAndArgumentsKeepTheirValues() {
    const { yamlOf } = await server.ssrLoadModule("/src/views/workflows/yaml.ts");
    const { argumentsOf } = await server.ssrLoadModule("/src/api/job.ts");
    const yaml = yamlOf('{"z":{"run":"a\\nb\\n"},"v":[1.10,"no","3","x, y"],"f":[{"p":"q","r":{}}]}');
    assert.equal(yaml, 'z:\n  run: |\n    a\n    b\nv: [1.10, "no", "3", "x, y"]\nf:\n  - p: q\n    r: {}');
    assert.equal(
      argumentsOf('{"args":[12345678901234567890,["a,]"]],"kwargs":{"copy":true}}'),
      '12345678901234567890, ["a,]"], copy=true',
    );
  },
  async theListOfJobsGoesOnBehindAnArray() {
    const { JobRows } = await server.ssrLoadModule("/src/live/rows.ts");
    const first = { jobs: [{ id: "member", name: "thumbnails", group: "array" }], next_cursor: "next" };
    const second = { jobs: [{ id: "older", name: "count-mails", group: null }], next_cursor: null };
    const { fetch } = globalThis;
    const asked = [];
    globalThis.fetch = async (url) => {
      asked.push(new URL(url).searchParams.get("cursor"));
      return Response.json(asked.at(-1) === null ? first : second);
    };
    try {
      // No view asks for more here, as when the first page is read again and has as many rows as before.
      const list = new JobRows("");
      await list.begin();
      assert.deepEqual(asked, [null, "carray"]);
      await new Promise((done) => list.state.subscribe((state) => state !== "more" && done()));
      assert.deepEqual(
        list.rows.map((row) => row.id),
        ["array", "older"],
      );
    } finally {
      globalThis.fetch = fetch;
    }
  },
  async aSearchGoesOnBehindEmptyPagesAndKeepsItsRows() {
    const { JobRows } = await server.ssrLoadModule("/src/live/rows.ts");
    const pages = {
      null: { jobs: [], next_cursor: "second" },
      second: { jobs: [], next_cursor: "third" },
      third: { jobs: [{ id: "old", name: "invoice", group: null }], next_cursor: null },
    };
    const { fetch } = globalThis;
    const list = new JobRows("search=invoice");
    const shownAtRequests = [];
    globalThis.fetch = async (url) => {
      shownAtRequests.push(list.rows.length);
      return Response.json(pages[new URL(url).searchParams.get("cursor")]);
    };
    try {
      await list.begin();
      await new Promise((done) => list.state.subscribe(() => setTimeout(() => list.state.peek() !== "more" && done())));
      assert.deepEqual(
        list.rows.map((row) => row.id),
        ["old"],
      );
      await list.begin();
      assert.deepEqual(shownAtRequests, [0, 0, 0, 1, 1, 1], "the match stays while the list is read again");
      assert.deepEqual([list.rows.length, list.complete.value], [1, true]);
    } finally {
      globalThis.fetch = fetch;
    }
  },
  async aCopyHasWhatTheFormDoesNotShow() {
    const { buildClone, readOriginal } = await server.ssrLoadModule("/src/views/submit/clone.ts");
    const { write } = await server.ssrLoadModule("/src/json.ts");
    const kept = {
      kind: "exec",
      queue: "etl",
      priority: 50,
      grace: "45s",
      labels: { note: "a, b" },
      files: [{ path: "x.sh", mode: "0755", size: 2, sha256: "ab" }],
      payload: { command: ["./x.sh"], user: "nobody", env: { A: "(left out)" }, stdin: "two\nlines" },
      retry: { max_attempts: 3, on_lost: "fail" },
      requires: { slots: 1, cpu: null, memory: null, labels: { zone: "dmz" } },
      concurrency: { key: "db", limit: 1 },
    };
    const url = { secret: "chat" };
    const read = (job) =>
      readOriginal(
        JSON.stringify({
          id: "1",
          name: null,
          timeout: null,
          state: "failed",
          notify: { webhook: { url, signed: true } },
          ...job,
        }),
      );
    const sent = (original, changes) => {
      const { spec, errors } = buildClone(original, { ...original.form, ...changes });
      assert.deepEqual(errors, {});
      return JSON.parse(write(spec));
    };
    const same = { ...kept, notify: { webhook: { url } } };
    assert.deepEqual(sent(read(kept), {}), same);
    assert.deepEqual(sent(read(kept), { command: "ls", env: "", attempts: "", queue: "", slots: "2" }), {
      ...same,
      queue: null,
      payload: { ...kept.payload, command: ["ls"], env: null },
      retry: { max_attempts: null, on_lost: "fail" },
      requires: { ...kept.requires, slots: 2 },
    });
    const other = sent(read(kept), { kind: "noop" });
    assert.deepEqual([other.payload, other.files, other.grace], [{}, null, null]);
    const http = read({ ...kept, kind: "http", files: [], payload: { url, body: { a: 1 } } });
    assert.deepEqual(sent(http, { url: '{"secret": "other"}', body: '{"a": 2}' }).payload, {
      url: { secret: "other" },
      body: { a: 2 },
    });
    assert.deepEqual(Object.keys(buildClone(http, { ...http.form, priority: "101" }).errors), ["priority"]);
  },
  async json() {
    const { members, pretty, Raw, write } = await server.ssrLoadModule("/src/json.ts");
    const text =
      '{"b": {"9":1, "1": [899999999999999990, 1.10, -0, 1e400], "a\\"}": "},{\\\\"}, "a": [ ], "__proto__": {}, "b2":null, "n": 12345678901234567890}';
    const found = members(text);
    assert.deepEqual([...found.keys()], ["b", "a", "__proto__", "b2", "n"]);
    assert.equal(found.get("n"), "12345678901234567890");
    assert.equal(found.get("b"), '{"9":1, "1": [899999999999999990, 1.10, -0, 1e400], "a\\"}": "},{\\\\"}');
    const lines = pretty(text);
    assert.equal(
      lines.replace(/\n */g, "").replaceAll(": ", ":"),
      text.replace(/([,:[]) /g, "$1"),
      "only spaces differ",
    );
    assert.match(lines, /\n {2}"a": \[\],\n/);
    for (const plain of [{ a: [1, { b: "x y", c: [] }], d: {} }, [], "a", 1.5, null])
      assert.equal(pretty(JSON.stringify(plain)), JSON.stringify(plain, null, 2));
    assert.equal(
      write({ a: new Raw("899999999999999990"), b: undefined, c: [null, "é\n"] }),
      '{"a":899999999999999990,"c":[null,"é\\n"]}',
    );
    const { readJob } = await server.ssrLoadModule("/src/api/job.ts");
    const job = readJob(
      '{"id":"1","payload":{"n":899999999999999990},"metadata":{},"result":null,"array":{"index":2,"input":9007199254740993}}',
    );
    assert.deepEqual(
      [job.id, job.exact],
      ["1", { payload: '{"n":899999999999999990}', metadata: "{}", result: null, input: "9007199254740993" }],
    );
  },

  async plain() {
    const { plain } = await server.ssrLoadModule("/src/plain.ts");
    assert.equal(plain("a\u202egnp.exe\u0007\u001b[31m\tשלום\n👩‍🚀"), "a\\u202egnp.exe\\u0007\\u001b[31m\tשלום\n👩‍🚀");
  },

  async spec() {
    const { BLANK, build, like, splitWords, fieldOfPointer } = await server.ssrLoadModule("/src/views/submit/spec.ts");
    assert.deepEqual(splitWords(`a 'b c' d\\ e "f'g" ''`), ["a", "b c", "d e", "f'g", ""]);
    assert.equal(splitWords("a 'b"), null);
    const exec = build({
      ...BLANK,
      command: "echo hi",
      env: "A=1\nB = 2",
      priority: "70",
      labels: "team=data, zone=eu",
      attempts: "3",
      memory: "512MiB",
    });
    assert.deepEqual(exec.errors, {});
    assert.deepEqual(exec.spec, {
      kind: "exec",
      payload: { command: ["sh", "-c", "echo hi"], env: { A: "1", B: "2" } },
      priority: 70,
      retry: { max_attempts: 3 },
      labels: { team: "data", zone: "eu" },
      requires: { memory: "512MiB" },
    });
    const wrong = build({
      ...BLANK,
      command: " ",
      env: "RELAIS_X=1",
      cwd: "srv",
      priority: "101",
      queue: "Big",
      start: "delay",
      cpu: "-1",
      name: "x".repeat(201),
    });
    assert.deepEqual(Object.keys(wrong.errors).sort(), [
      "command",
      "cpu",
      "cwd",
      "delay",
      "env",
      "name",
      "priority",
      "queue",
    ]);
    assert.ok(build({ ...BLANK, kind: "http", url: "ftp://x" }).errors.url);
    assert.ok(build({ ...BLANK, kind: "external", payload: "{" }).errors.payload);
    assert.equal(fieldOfPointer("/payload/env/A", BLANK), "env");
    assert.equal(fieldOfPointer("/unknown", BLANK), null);
    const job = {
      kind: "exec",
      name: "n",
      queue: "q",
      priority: 50,
      payload: { command: ["ls", "a b"] },
      timeout: null,
      labels: {},
      retry: { max_attempts: 1 },
      requires: { slots: 2, cpu: null, memory: null },
    };
    const again = like({ ...job, exact: { payload: JSON.stringify(job.payload) } });
    assert.deepEqual(build(again).spec, {
      kind: "exec",
      payload: { command: ["ls", "a b"] },
      name: "n",
      queue: "q",
      requires: { slots: 2 },
    });
    const { write } = await server.ssrLoadModule("/src/json.ts");
    const large = like({ ...job, kind: "greet", exact: { payload: '{"n":899999999999999990}' } });
    assert.match(write(build(large).spec), /"n": 899999999999999990/, "no digit changes");
  },

  async frames() {
    const { Frames } = await server.ssrLoadModule("/src/api/stream.ts");
    const text = 'retry: 1000\n\nid: 0.1.0\nevent: job.queued\ndata: {"a":1}\n\n: alive\n\ndata: x\ndata: y\n\n';
    const whole = [...new Frames().push(text)];
    assert.deepEqual(whole, [
      { id: "0.1.0", event: "job.queued", data: '{"a":1}' },
      { id: null, event: "message", data: "x\ny" },
    ]);
    const cut = new Frames();
    assert.deepEqual(
      [...text].flatMap((char) => [...cut.push(char)]),
      whole,
      "however the stream is cut",
    );
  },

  async places() {
    globalThis.matchMedia = () => ({ addEventListener() {} });
    const { otherNodeAddresses } = await server.ssrLoadModule("/src/live/redirect.ts");
    const row = (name, http, status = "online") => ({ name, http, status, voter: true, last_heard_ms: 5 });
    const rows = [
      row("n1", "http://127.0.0.1:7700"),
      row("n2", "http://127.0.0.1:7701", "offline"),
      row("n3", "http://127.0.0.1:7702/"),
      row("n4", "http://10.0.0.9:7700"),
      row("n5", "javascript:alert(1)"),
    ];
    const at = new URL("http://127.0.0.1:7700/jobs/0196?a=b");
    const found = otherNodeAddresses(rows, "n1", at, new URL("http://127.0.0.1:7700/"));
    assert.deepEqual(found, [
      { name: "n3", href: "http://127.0.0.1:7702/jobs/0196?a=b", direct: true },
      { name: "n4", href: "http://10.0.0.9:7700/jobs/0196?a=b", direct: false },
    ]);
    const secure = rows.slice(0, 3).map((row) => ({ ...row, https: row.http.replace("http:", "https:") }));
    const behind = otherNodeAddresses(
      secure,
      "n1",
      new URL("https://ops.example/relais/nodes"),
      new URL("https://ops.example/relais/"),
    );
    assert.deepEqual(
      behind,
      [{ name: "n3", href: "https://127.0.0.1:7702/nodes", direct: false }],
      "behind a proxy nobody knows what can be reached",
    );
    const encrypted = otherNodeAddresses(
      [...secure, row("old", "http://127.0.0.1:7709")],
      "n1",
      new URL("https://127.0.0.1:7700/"),
      new URL("https://127.0.0.1:7700/"),
    );
    assert.deepEqual(
      encrypted,
      [{ name: "n3", href: "https://127.0.0.1:7702/", direct: true }],
      "an encrypted page goes only to encrypted ones",
    );
  },

  async texts() {
    const { bytes, count, relative, progressShare, span } = await server.ssrLoadModule("/src/format.ts");
    assert.deepEqual(
      [span(5), span(1_500), span(61_000), span(7_260_000), span(null)],
      ["5 ms", "1.5 s", "1 min 1 s", "2 h 1 min", "–"],
    );
    assert.deepEqual([bytes(512), bytes(1536), bytes(20 << 20)], ["512 B", "1.5 KiB", "20.0 MiB"]);
    assert.equal(count(1234567), "1,234,567");
    assert.equal(relative("2026-01-01T00:00:10Z", Date.parse("2026-01-01T00:00:00Z")), "in 10 s");
    assert.deepEqual(["50 %", "frame 3 of 4", "1/8", "120%", "half done", "0 of 0"].map(progressShare), [
      0.5,
      0.75,
      0.125,
      1,
      null,
      null,
    ]);
    const { curl, quoted } = await server.ssrLoadModule("/src/commands.ts");
    assert.equal(quoted("it's"), `'it'\\''s'`);
    assert.equal(
      curl({ method: "POST", url: "http://n/v1/jobs", body: { a: 1 }, hasToken: false }),
      `curl -sS http://n/v1/jobs --json '{"a":1}'`,
    );
    const { textOf } = await server.ssrLoadModule("/src/live/log.ts");
    const decoder = new TextDecoder();
    assert.equal(
      ["YcM=", "qWI="].map((base64) => textOf({ base64 }, decoder)).join(""),
      "aéb",
      "a character in two events",
    );
  },
  async linesOfOutputHaveLevelsAndColours() {
    const { levelOf, piecesOf, shown } = await server.ssrLoadModule("/src/live/log_text.ts");
    for (const [line, level] of [
      ["2026-12-24 10:00:00 INFO retrying after ERROR", "info"],
      ['{"time":1,"level":"error","msg":"no"}', "error"],
      ["psql: error: connection refused", "error"],
      ["KeyError: 'address'", "error"],
      ["\u001b[33mWARN\u001b[0m slow", "warning"],
      ["0 errors, and no error rate", null],
    ])
      assert.equal(levelOf(line), level, line);

    assert.deepEqual(piecesOf("\u001b[2K\u001b[91m<b>\u001b[30;40m&"), [
      { text: "<b>", classes: "ansi-red" },
      { text: "&", classes: "" },
    ]);
    assert.equal(shown("10 %\r20 %\r\u001b[32mdone\u001b[0m\r"), "done");
  },
};

let failed = 0;
for (const [name, test] of Object.entries(tests)) {
  try {
    await test();
    console.log(`ok ${name}`);
  } catch (error) {
    failed += 1;
    console.error(`FAILED ${name}: ${error.message}`);
  }
}
await server.close();
process.exit(failed === 0 ? 0 : 1);
