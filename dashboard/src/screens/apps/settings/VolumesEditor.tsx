/** Shows, adds and attaches the volumes of an app, in its settings and in the deploy wizard. */

import { Plus, Trash2 } from "lucide-react";
import { type KeyboardEvent, useState } from "react";

import { api, call } from "@/api/client";
import { useQuery } from "@/api/hooks";
import { Loading, ProblemAlert } from "@/components/states";
import { Code } from "@/components/text";
import { Button } from "@/components/ui/button";
import { Checkbox, Field, Input, Select } from "@/components/ui/input";
import { formatBytes } from "@/lib/format";
import {
  describeVolume,
  isReplicated,
  type Kind,
  KINDS,
  NO_VOLUMES,
  textOfVolumes,
  type VolumeEntry,
  volumesOf,
  withReplication,
  withVolume,
} from "@/screens/apps/settings/volumes";

/** A volume that was just detached counts as unused only when its replica has stopped. */
const REFRESH_MS = 3000;

const KIND_LABELS: Record<Kind, string> = {
  path: "A whole folder",
  file: "One file",
  writes: "What the app writes in a folder",
};

interface Props {
  app: string;
  /** The value of the key `volumes`, or "" if it is absent. */
  value: string;
  /** The value to go back to when the files are to be kept again. */
  initial: string;
  isContainer: boolean;
  isLocked?: boolean;
  /** The names of the volumes that the running release uses. They cannot be removed here. */
  inUse?: string[];
  onChange: (value: string) => void;
}

export function VolumesEditor({ app, value, initial, isContainer, isLocked, inUse = [], onChange }: Props) {
  const [isAdding, setAdding] = useState(false);
  const volumes = volumesOf(value);
  const discards = value === NO_VOLUMES;
  const keptValue = initial === NO_VOLUMES ? "" : initial;
  const add = (added: Omit<VolumeEntry, "options">) => {
    onChange(textOfVolumes(withVolume(volumes, added)));
    setAdding(false);
  };
  return (
    <div className="flex flex-col gap-3">
      {volumes.length > 0 && (
        <ul aria-label="Volumes" className="divide-y rounded-lg border">
          {volumes.map((volume) => (
            <li key={volume.name} className="flex min-h-10 items-center gap-3 pr-2 pl-3">
              <span className="grow wrap-anywhere">
                <Code>{volume.name}</Code> keeps {describeVolume(volume)}
              </span>
              <Checkbox
                label="Replicate"
                aria-label={`Replicate volume ${volume.name}`}
                className="shrink-0"
                checked={isReplicated(volume)}
                disabled={isLocked}
                onChange={() => onChange(textOfVolumes(withReplication(volumes, volume.name, !isReplicated(volume))))}
              />
              {!inUse.includes(volume.name) && (
                <Button
                  variant="ghost"
                  size="icon"
                  aria-label={`Remove volume ${volume.name}`}
                  disabled={isLocked}
                  onClick={() => onChange(textOfVolumes(volumes.filter((other) => other !== volume)))}
                >
                  <Trash2 />
                </Button>
              )}
            </li>
          ))}
        </ul>
      )}
      {isAdding ? (
        <VolumeForm
          app={app}
          taken={volumes.map((volume) => volume.name)}
          isContainer={isContainer}
          onAdd={add}
          onCancel={() => setAdding(false)}
        />
      ) : (
        <Button variant="outline" size="sm" className="w-fit" disabled={isLocked} onClick={() => setAdding(true)}>
          <Plus aria-hidden /> Add or attach a volume
        </Button>
      )}
      <Checkbox
        label="The app's files may be deleted"
        hint="It then uses no volumes and can have several replicas. Existing volumes are detached, and keep their data."
        checked={discards}
        disabled={isLocked}
        onChange={() => onChange(discards ? keptValue : NO_VOLUMES)}
      />
    </div>
  );
}

interface FormProps {
  app: string;
  taken: string[];
  isContainer: boolean;
  onAdd: (volume: Omit<VolumeEntry, "options">) => void;
  onCancel: () => void;
}

function VolumeForm({ app, taken, isContainer, onAdd, onCancel }: FormProps) {
  const [existing, setExisting] = useState("");
  const [typedName, setTypedName] = useState("");
  const [kind, setKind] = useState<Kind>("path");
  const [path, setPath] = useState("");
  const listed = useQuery(`volumes-to-attach/${app}`, (signal) => call(api.GET("/v1/volumes", { signal })), {
    refreshMs: REFRESH_MS,
  });
  const unused = listed.data?.volumes.filter(
    (volume) => volume.app === app && volume.state === "unused" && !taken.includes(volume.name),
  );
  const name = existing || typedName.trim();
  const isTaken = taken.includes(name);
  const canAdd = name !== "" && path.trim() !== "" && !isTaken;
  const add = () => onAdd({ name, kind, path: path.trim() });
  // The wizard has this inside its own form, which Enter would submit.
  const addOnEnter = (event: KeyboardEvent) => {
    if (event.key !== "Enter") return;
    event.preventDefault();
    if (canAdd) add();
  };
  const input = { className: "font-mono", onKeyDown: addOnEnter };
  // The list decides which field comes first, so fields that were shown earlier would move under the pointer.
  if (!listed.data && !listed.error) return <Loading rows={2} />;
  return (
    <div role="group" aria-label="New volume" className="grid gap-3 rounded-lg border p-3 sm:grid-cols-2">
      <ProblemAlert error={listed.error} onRetry={listed.reload} className="sm:col-span-2" />
      {!!unused?.length && (
        <Field label="Volume" hint="The app has volumes that it does not use." className="sm:col-span-2">
          <Select value={existing} onChange={(event) => setExisting(event.target.value)}>
            <option value="">A new volume</option>
            {unused.map((volume) => (
              <option key={volume.name} value={volume.name}>
                {volume.name} ({formatBytes(volume.used_bytes)})
              </option>
            ))}
          </Select>
        </Field>
      )}
      {!existing && (
        <Field label="Volume name" hint={isTaken ? "The app has a volume of that name." : "Such as data."}>
          <Input {...input} value={typedName} onChange={(event) => setTypedName(event.target.value)} />
        </Field>
      )}
      {!isContainer && (
        <Field label="It keeps">
          <Select value={kind} onChange={(event) => setKind(event.target.value as Kind)}>
            {KINDS.map((each) => (
              <option key={each} value={each}>
                {KIND_LABELS[each]}
              </option>
            ))}
          </Select>
        </Field>
      )}
      <Field label="Volume path" hint={isContainer ? "In the container, such as /data." : "In the app's folder."}>
        <Input {...input} value={path} onChange={(event) => setPath(event.target.value)} />
      </Field>
      <div className="flex gap-2 sm:col-span-2">
        <Button size="sm" disabled={!canAdd} onClick={add}>
          {existing ? "Attach volume" : "Add volume"}
        </Button>
        <Button variant="outline" size="sm" onClick={onCancel}>
          Cancel
        </Button>
      </div>
    </div>
  );
}
