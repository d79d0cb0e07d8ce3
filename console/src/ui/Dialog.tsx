import { useMutation } from "@tanstack/react-query";
import { useEffect, useId, useRef, type ReactNode } from "react";
import { Button } from "./Button";
import { ErrorNotice } from "./States";
import { toast } from "./Toasts";

interface DialogProps {
  title: string;
  onClose: () => void;
  className?: string;
  children: ReactNode;
}

/** A modal dialog, open while it is mounted. The browser traps the focus and handles Escape. */
export function Dialog({ title, onClose, className, children }: DialogProps): ReactNode {
  const ref = useRef<HTMLDialogElement>(null);
  const id = useId();
  useEffect(() => {
    const opener = document.activeElement;
    ref.current?.showModal();
    return () => {
      if (opener instanceof HTMLElement) opener.focus();
    };
  }, []);
  return (
    <dialog ref={ref} className={className} aria-labelledby={id} onClose={onClose}>
      <h2 id={id}>{title}</h2>
      {children}
    </dialog>
  );
}

interface ConfirmProps extends DialogProps {
  /** The label of the button that confirms. */
  verb: string;
  danger?: boolean;
  disabled?: boolean;
  /** Resolves with the message that reports success. After an error the dialog stays open. */
  action: () => Promise<string>;
}

export function Confirm({ verb, danger, disabled, action, children, ...dialog }: ConfirmProps): ReactNode {
  const { mutate, isPending, error } = useMutation({
    mutationFn: action,
    onSuccess: (message) => {
      toast(message);
      dialog.onClose();
    },
  });
  return (
    <Dialog {...dialog}>
      <form
        onSubmit={(event) => {
          event.preventDefault();
          mutate();
        }}
      >
        {children}
        <ErrorNotice error={error} />
        <footer>
          <Button onClick={dialog.onClose}>Cancel</Button>
          <Button
            type="submit"
            variant={danger ? "danger" : "primary"}
            disabled={isPending || disabled}
            aria-busy={isPending}
          >
            {verb}
          </Button>
        </footer>
      </form>
    </Dialog>
  );
}
