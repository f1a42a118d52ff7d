// Keeps users' text from changing the text around it.

/** Characters that are invisible or reorder the text, apart from tabs and line ends. */
const CONTROLS = /(?![\t\n]|\r\n)[\p{Cc}\p{Bidi_Control}]/gu;

/** @type {(text: string) => string} */
export const escapeControls = (text) => text.replace(CONTROLS, (it) => `\\u{${it.charCodeAt(0).toString(16)}}`);
