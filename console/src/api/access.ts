/** Users, access rules and quotas: the calls of the HTTP API that manage them. */

import { call, query, segment } from "./client";
import type { Schemas } from "./types";

export type User = Schemas["UserAnswer"];
export type AccessRule = Required<Schemas["RuleFields"]>;
export type ResourceType = AccessRule["resource_type"];
export type Rates = Required<Schemas["QuotaRates"]>;
export type Quotas = Schemas["QuotasAnswer"] & { default: Rates };

export const getUsers = async (signal: AbortSignal) => (await call<Schemas["UsersAnswer"]>("/users", { signal })).users;

export const createUser = (user: Schemas["NewUser"]) =>
  call<User>("/users", { method: "POST", body: user });

export const changePassword = (user: string, password: string) =>
  call<void>(`/users/${segment(user)}/password`, { method: "PUT", body: { password } });

export const deleteUser = (user: string) => call<void>(`/users/${segment(user)}`, { method: "DELETE" });

export const getRules = async (signal: AbortSignal) => (await call<{ rules: AccessRule[] }>("/acls", { signal })).rules;

/** Returns the rule as the broker spells it. */
export const addRule = async (rule: AccessRule) => (await call<{ rules: [AccessRule] }>("/acls", { method: "POST", body: { rules: [rule] } })).rules[0];

export const removeRule = (rule: AccessRule) => call<unknown>(`/acls${query({ ...rule })}`, { method: "DELETE" });

export const getQuotas = (signal?: AbortSignal) => call<Quotas>("/quotas", signal ? { signal } : {});

/** Sets the quota of a user, or the default quota if `user` is null. A quota without any rate is removed. */
export const setQuota = (user: string | null, rates: Rates) => {
  const path = user === null ? "/quotas/default" : `/quotas/users/${segment(user)}`;
  const none = rates.produce === null && rates.fetch === null;
  return call<void>(path, none ? { method: "DELETE" } : { method: "PUT", body: rates });
};
