// Typed exports of the libraries in vendor/, which index.html loads as globals.

import { escapeControls } from "./text.js";

/**
 * @type {{preact: typeof import("preact"), preactHooks: typeof import("preact/hooks"),
 *   htm: typeof import("htm").default, uPlot: typeof import("uplot")}}
 */
const globals = /** @type {never} */ (globalThis);

export const { render } = globals.preact;
export const { useEffect, useId, useLayoutEffect, useMemo, useRef, useState } = globals.preactHooks;
export const uPlot = globals.uPlot;

/** @type {(child: unknown) => unknown} */
function escapeText(child) {
  if (Array.isArray(child)) return child.map(escapeText);
  return typeof child === "string" ? escapeControls(child) : child;
}

/** @type {(type: string, attributes: import("preact").Attributes, ...children: unknown[]) => import("preact").VNode} */
const element = (type, attributes, ...children) =>
  globals.preact.h(type, attributes, .../** @type {never[]} */ (children.map(escapeText)));

/**
 * Builds elements from a template. Interpolated strings become text nodes or attribute values, never markup. Text nodes
 * show control characters as escapes.
 */
export const html = globals.htm.bind(element);
