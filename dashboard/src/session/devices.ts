/** Proofs that this browser has signed in before. They grant no access; they exempt it from other people's throttle. */

const keyOf = (name: string) => `freecloud.device.${name.trim().toLowerCase()}`;

/** Return the proof for a user. A browser that blocks storage has none. */
export function loadDevice(name: string): string | undefined {
  try {
    return localStorage.getItem(keyOf(name)) ?? undefined;
  } catch {
    return undefined;
  }
}

/** Store the proof, and return whether the browser allowed that. */
export function saveDevice(name: string, device: string): boolean {
  try {
    localStorage.setItem(keyOf(name), device);
    return true;
  } catch {
    return false;
  }
}
