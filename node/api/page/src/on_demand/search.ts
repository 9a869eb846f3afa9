// The views of the script `search.js`.

export { Failures } from "../views/failures";
export { OutputSearch } from "../views/output";
