/**
 * React's JSX functions as an ES module. React ships CommonJS, whose functions the bundler calls as `(0, a.jsx)(…)`.
 * Over thousands of elements, plain calls make the bundle much smaller.
 */

import * as runtime from "react/jsx-runtime";

export const { Fragment, jsx, jsxs } = runtime;
