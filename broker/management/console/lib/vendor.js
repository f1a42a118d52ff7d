// Typed exports of the libraries in vendor/, which index.html loads as globals.

/**
 * @type {{preact: typeof import("preact"), preactHooks: typeof import("preact/hooks"),
 *   htm: typeof import("htm").default, uPlot: typeof import("uplot")}}
 */
const globals = /** @type {never} */ (globalThis);

export const { render } = globals.preact;
export const { useEffect, useId, useLayoutEffect, useMemo, useRef, useState } = globals.preactHooks;
export const uPlot = globals.uPlot;

/** Builds elements from a template. Interpolated strings become text nodes or attribute values, never markup. */
export const html = globals.htm.bind(globals.preact.h);
