import { useMutation } from "@tanstack/react-query";
import { Eye, EyeOff, Pencil } from "lucide-react";
import { useState, type ReactNode } from "react";
import { submitEdit, type EditResult } from "../../api/edit";
import { useDenial } from "../../api/queries";
import { parseObject, useYaml } from "../../api/yaml";
import { withoutManagedFields } from "../../core/object";
import { Button } from "../../ui/Button";
import { Diff } from "../../ui/Diff";
import { Editor } from "../../ui/Editor";
import { Empty, ErrorNotice, Failed, Loading, Notice } from "../../ui/States";
import { toast } from "../../ui/Toasts";
import { describe, pathOf, permissionTo, type Subject } from "../subject";
import { useDraft, type Draft } from "../useDraft";

export function YamlTab(subject: Subject): ReactNode {
  const [isRevealed, setRevealed] = useState(subject.resource.id !== "secrets");
  const [draft, setDraft] = useDraft(pathOf(subject));
  if (!isRevealed) {
    return (
      <div className="panel">
        <Empty icon={EyeOff} title="The YAML of a Secret contains its values">
          <Button icon={Eye} onClick={() => setRevealed(true)}>
            Reveal
          </Button>
        </Empty>
      </div>
    );
  }
  return (
    <div className="panel">
      {draft ? (
        <Edit subject={subject} draft={draft} setDraft={setDraft} />
      ) : (
        <LiveYaml subject={subject} onEdit={(text) => setDraft({ base: text, text })} />
      )}
    </div>
  );
}

function LiveYaml({ subject, onEdit }: { subject: Subject; onEdit: (text: string) => void }): ReactNode {
  const { data: [text] = [], error } = useYaml(subject.object);
  const denial = useDenial(permissionTo("patch", subject));
  if (text === undefined) return error ? <Failed error={error} /> : <Loading />;
  return (
    <>
      <div className="panel-bar">
        <span className="muted">As kubectl prints it, without managed fields</span>
        <span className="spacer" />
        {subject.resource.verbs.includes("patch") && (
          <Button icon={Pencil} denial={denial} onClick={() => onEdit(text)}>
            Edit
          </Button>
        )}
      </div>
      <Editor label="YAML" text={text} />
    </>
  );
}

interface EditProps {
  subject: Subject;
  draft: Draft;
  setDraft: (draft: Draft | undefined) => void;
}

/** Edit, review the server's dry run, apply. The draft is dropped only after it was applied or discarded. */
function Edit({ subject, draft, setDraft }: EditProps): ReactNode {
  const [dryRun, setDryRun] = useState<EditResult & { text: string }>();
  // The user may have typed on while the dry run was under way.
  const review = dryRun?.text === draft.text ? dryRun : undefined;
  const { mutate, reset, isPending, error } = useMutation({
    mutationFn: async (text: string) =>
      submitEdit(pathOf(subject), await parseObject(draft.base), await parseObject(text), review),
    onSuccess: (result, text) => {
      setDryRun({ ...result, text });
      if (!result.applied) return;
      setDraft(undefined);
      toast(`Applied your changes to ${describe(subject)}.`);
    },
  });
  const hasConflicts = review && review.conflicts.length > 0;
  const back = () => {
    reset();
    setDryRun(undefined);
  };
  return (
    <>
      <div className="panel-bar">
        <span className="muted">
          {review ? "The result of a dry run, compared with the cluster" : "Editing. Nothing changes until you apply."}
        </span>
        <span className="spacer" />
        <Button disabled={isPending} onClick={review ? back : () => setDraft(undefined)}>
          {review ? "Back to the editor" : "Discard"}
        </Button>
        <Button
          variant={hasConflicts ? "danger" : "primary"}
          disabled={isPending || draft.text === draft.base}
          aria-busy={isPending}
          onClick={() => mutate(draft.text)}
        >
          {hasConflicts ? "Overwrite" : review ? "Apply" : "Review changes"}
        </Button>
      </div>
      <ErrorNotice error={error} />
      {hasConflicts && (
        <Notice tone="warn">
          Changed in the cluster since you began: <strong>{review.conflicts.join(", ")}</strong>. Your edit would
          overwrite that.
        </Notice>
      )}
      {review && <Diff before={withoutManagedFields(review.live)} after={withoutManagedFields(review.result)} />}
      <Editor label="YAML" text={draft.text} hidden={!!review} onChange={(text) => setDraft({ ...draft, text })} />
    </>
  );
}
