import { Alert } from "@/components/ui/alert";
import { Button } from "@/components/ui/button";
import { Dialog, DialogFooter } from "@/components/ui/dialog";

export function DetachDialog({ detail, answer }: { detail: string; answer: (goAhead: boolean) => void }) {
  return (
    <Dialog
      title="Go ahead without this data?"
      description="The data is not deleted, but the new release does not see it."
      onClose={() => answer(false)}
    >
      <Alert tone="warning">{detail}</Alert>
      <DialogFooter>
        <Button autoFocus variant="outline" onClick={() => answer(false)}>
          Cancel
        </Button>
        <Button variant="destructive" onClick={() => answer(true)}>
          Detach the data
        </Button>
      </DialogFooter>
    </Dialog>
  );
}
