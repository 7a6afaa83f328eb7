/** The two parts that limit users. They are loaded together, which takes fewer bytes than two files. */

export { Quotas } from "./quotas";
export { Rules } from "./rules";
