import { type ComponentType, lazy, Suspense } from "react";

// Not `onDemand`, which would download the library for every visitor, and fail the whole screen without it.
const Drawing = lazy<ComponentType<{ text: string }>>(async () => {
  try {
    const { QRCodeSVG } = await import("qrcode.react");
    return { default: ({ text }) => <QRCodeSVG value={text} size={180} marginSize={4} aria-label="QR code" /> };
  } catch (error) {
    if (!(error instanceof TypeError)) throw error; // browsers report a failed download as a TypeError
    return { default: () => <p className="text-center">The QR code could not be loaded. Use the key below.</p> };
  }
});

/** Black on white in both themes, because some scanners cannot read an inverted code. */
export function QrCode({ text }: { text: string }) {
  return (
    <div className="grid min-h-[180px] place-items-center">
      <Suspense>
        <Drawing text={text} />
      </Suspense>
    </div>
  );
}
