import { type ClassValue, clsx } from "clsx";
import { createTailwindMerge } from "tailwind-merge";

const words = (text: string) => text.split(" ");
const any = () => true;
const like = (pattern: RegExp) => (value: string) => pattern.test(value);
const WIDTH = ["", like(/^\d+$/)];

/** The utilities whose prefix alone tells which property they set. */
const PLAIN = words(
  "animate basis bg bottom col-span cursor fill gap gap-x gap-y grid-cols h inset inset-x inset-y items justify leading " +
    "left line-clamp m max-h max-w mb min-h min-w ml mr mt mx my opacity order outline-offset overflow overflow-x " +
    "overflow-y p pb pl pr pt px py right rotate rounded rounded-b shadow size space-y stroke top tracking transition " +
    "w whitespace z align list",
);

/**
 * The kinds of classes that the page uses. With tailwind-merge's table of all kinds, the bundle would be too large.
 * cn.test.ts compares the two on every class in the sources.
 */
const merge = createTailwindMerge(() => ({
  cacheSize: 500,
  theme: {},
  classGroups: {
    ...Object.fromEntries(PLAIN.map((prefix) => [prefix, [{ [prefix]: [any] }]])),
    display: words("block contents flex grid hidden inline inline-block inline-flex table"),
    position: words("absolute fixed relative static sticky"),
    direction: words("flex-col flex-col-reverse"),
    flex: [{ flex: ["none", like(/^[\d[]/)] }],
    grow: ["grow"],
    resize: words("resize resize-none"),
    shrink: ["shrink-0"],
    "place-items": ["place-items-center"],
    truncate: ["truncate"],
    sr: ["sr-only"],
    "text-overflow": ["text-ellipsis"],
    "text-case": words("lowercase uppercase"),
    decoration: words("line-through underline"),
    numerals: words("normal-nums tabular-nums"),
    "font-family": words("font-mono font-sans"),
    "font-weight": [{ font: [any] }],
    "text-align": words("text-center text-left text-right"),
    "font-size": [{ text: [like(/^(xs|sm|base|lg|\d?xl|\[[\d.]+(px|em)\])$/)] }],
    "text-color": [{ text: [any] }],
    "border-w": [{ border: WIDTH }],
    ...Object.fromEntries(words("b l r t y").map((side) => [`border-${side}`, [{ [`border-${side}`]: WIDTH }]])),
    "border-style": ["border-dashed"],
    "border-collapse": ["border-separate"],
    "border-spacing": [{ "border-spacing": [any] }],
    "border-l-color": [{ "border-l": [any] }],
    "border-color": [{ border: [any] }],
    "outline-w": [{ outline: WIDTH }],
    "ring-w": [{ ring: WIDTH }],
    "ring-color": [{ ring: [any] }],
  },
  conflictingClassGroups: {
    overflow: words("overflow-x overflow-y"),
    inset: words("inset-x inset-y top right bottom left"),
    "inset-x": words("right left"),
    "inset-y": words("top bottom"),
    flex: words("basis grow shrink"),
    gap: words("gap-x gap-y"),
    "place-items": ["items"],
    p: words("px py pt pr pb pl"),
    px: words("pr pl"),
    py: words("pt pb"),
    m: words("mx my mt mr mb ml"),
    mx: words("mr ml"),
    my: words("mt mb"),
    size: words("w h"),
    "font-size": ["leading"],
    "line-clamp": words("display overflow"),
    truncate: words("text-overflow overflow overflow-x overflow-y whitespace"),
    sr: words("position size w h p px py pt pr pb pl m mx my mt mr mb ml overflow overflow-x overflow-y whitespace"),
    rounded: ["rounded-b"],
    "border-w": words("border-b border-l border-r border-t border-y"),
    "border-y": words("border-t border-b"),
    "border-color": ["border-l-color"],
  },
  conflictingClassGroupModifiers: {},
  orderSensitiveModifiers: words("* ** after before file marker placeholder selection"),
}));

/** Join class names; a later Tailwind class overrides an earlier one of the same kind. */
export function cn(...classes: ClassValue[]): string {
  return merge(clsx(classes));
}
