// Short names for the API's types, which the checks generate from its OpenAPI document.
import type { components } from "hearth-api";

type Schemas = components["schemas"];

declare global {
  type Overview = Schemas["Overview"];
  type ClusterStatus = Schemas["ClusterStatus"];
  type Board = Schemas["BoardStatus"];
  type BoardLoss = Schemas["BoardLoss"];
  type Guest = Schemas["GuestStatus"];
  type Service = Schemas["ServiceStatus"];
  type Group = Schemas["GroupStatus"];
  type ClusterEvent = Schemas["Event"];
  type Task = Schemas["Task"];
  type User = Schemas["Principal"];
  type StoredImage = Schemas["Image"];
  /** Any other type of the API, by its name. */
  type Api<Name extends keyof Schemas> = Schemas[Name];
  type Children = import("preact").ComponentChildren;
  /** What a colour says about a state. */
  type Tone = "good" | "busy" | "warn" | "bad" | "idle";
}
