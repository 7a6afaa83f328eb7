/** Access rules as people write and read them: names may end with a star, and users need no `User:`. */

import type { AccessRule, ResourceType } from "../api/access";

/** What a rule may allow for each kind of resource, the most usual first. */
export const OPERATIONS: Record<ResourceType, readonly string[]> = {
  topic: ["read", "write", "create", "delete", "alter", "describe", "alter_configs", "describe_configs", "all"],
  group: ["read", "delete", "describe", "alter_configs", "describe_configs", "all"],
  cluster: ["describe", "create", "alter", "describe_configs", "alter_configs", "idempotent_write", "cluster_action", "all"],
  transactional_id: ["write", "describe", "all"],
  subject: ["read", "write", "delete", "describe", "alter_configs", "all"],
};

/** The name that Kafka has for the cluster. */
const CLUSTER = "kafka-cluster";
const USER = "User:";

export interface RuleForm {
  permission: "allow" | "deny";
  user: string;
  operation: string;
  type: ResourceType;
  /** `orders`, `audit.*` for all that begin so, `*` for all. */
  name: string;
  /** Empty for every address. */
  host: string;
}

export function formOf(rule: AccessRule): RuleForm {
  return {
    permission: rule.permission,
    user: userOf(rule),
    operation: rule.operation,
    type: rule.resource_type,
    name: nameOf(rule),
    host: rule.host === "*" ? "" : rule.host,
  };
}

export function ruleOf({ permission, user, operation, type, name, host }: RuleForm): AccessRule {
  const prefixed = type !== "cluster" && name.length > 1 && name.endsWith("*");
  return {
    permission,
    principal: user.trim().startsWith(USER) ? user.trim() : USER + user.trim(),
    operation,
    resource_type: type,
    resource_name: type === "cluster" ? CLUSTER : prefixed ? name.slice(0, -1) : name,
    pattern_type: prefixed ? "prefixed" : "literal",
    host: host.trim() || "*",
  };
}

/** `alice`, or `*`. */
export function userOf({ principal }: AccessRule): string {
  return principal.startsWith(USER) ? principal.slice(USER.length) : principal;
}

/** Empty for the cluster, of which there is one. */
export function nameOf({ resource_type, resource_name, pattern_type }: AccessRule): string {
  if (resource_type === "cluster") return "";
  return pattern_type === "prefixed" ? `${resource_name}*` : resource_name;
}

/** `alice may read the topic orders`. */
export function sentenceOf(rule: AccessRule): string {
  const { permission, operation, resource_type, resource_name, pattern_type, host } = rule;
  const user = userOf(rule) === "*" ? "Everybody" : userOf(rule);
  const kind = resource_type.replace("_", " ");
  const verb = operation === "all" ? "do everything with" : operation.replaceAll("_", " ");
  const what =
    resource_type === "cluster"
      ? "the cluster"
      : resource_name === "*" && pattern_type === "literal"
        ? `every ${kind}`
        : pattern_type === "prefixed"
          ? `every ${kind} that begins with ${resource_name}`
          : `the ${kind} ${resource_name}`;
  return `${user} may ${permission === "deny" ? "not " : ""}${verb} ${what}${host === "*" ? "" : ` from ${host}`}`;
}
