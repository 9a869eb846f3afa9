export { runInline, type InlineJobs } from "./testing/inline.ts";
export { startNode, type TestNode } from "./testing/node.ts";
