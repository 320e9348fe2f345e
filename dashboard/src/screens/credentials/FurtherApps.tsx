import { Checkbox } from "@/components/ui/input";

interface Props {
  /** The apps of the mesh. */
  names: string[];
  /** The app that was chosen first, then the further ones. */
  chosen: string[];
  onChange: (chosen: string[]) => void;
}

/** Adds apps to a user or a token that is limited to one. */
export function FurtherApps({ names, chosen, onChange }: Props) {
  const others = names.filter((name) => name !== chosen[0]);
  if (chosen.length === 0 || others.length === 0) return null;
  return (
    <fieldset className="grid gap-2">
      <legend className="mb-1.5 font-medium">Further apps</legend>
      {others.map((name) => (
        <Checkbox
          key={name}
          label={name}
          checked={chosen.includes(name)}
          onChange={({ target }) => onChange(target.checked ? [...chosen, name] : chosen.filter((app) => app !== name))}
        />
      ))}
    </fieldset>
  );
}
