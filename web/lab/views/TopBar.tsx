// The name of the page, the guides, and what concerns the page as a whole.

import { useEffect, useRef } from "preact/hooks";
import { useCenteredMenu } from "../../shared/menu";
import { toggleTheme } from "../../shared/theme";
import { GUIDES, type Guide } from "../guides";
import { Icon, IconButton } from "./icons";
import { CopyButton } from "./SchedulePanels";

interface Props {
  current: Guide | undefined;
  /** Missing for a trace file, which an address cannot hold. */
  link: (() => string) | undefined;
  onGuide: (guide: Guide) => void;
  onFile: (file: File) => void;
}

export function TopBar({ current, link, onGuide, onFile }: Props) {
  const picker = useRef<HTMLInputElement>(null);
  const menu = useCenteredMenu(current);
  useDroppedFiles(onFile);
  return (
    <header class="top">
      <h1>
        <img src="icon.svg" alt="" width={24} height={24} />
        Althing <span>lab</span>
      </h1>
      <nav ref={menu} aria-label="Guides">
        {GUIDES.map((guide) => (
          <button key={guide.name} type="button" aria-current={guide === current} onClick={() => onGuide(guide)}>
            {guide.title}
          </button>
        ))}
      </nav>
      <div class="tools">
        <button type="button" onClick={() => picker.current?.click()}>
          <Icon name="file" />
          Open trace
        </button>
        <input
          ref={picker}
          type="file"
          hidden
          onChange={({ currentTarget: input }) => {
            const file = input.files?.[0];
            input.value = "";
            if (file) {
              onFile(file);
            }
          }}
        />
        {link && <CopyButton label="Copy link" text={link} />}
        <IconButton icon="theme" label="Switch between light and dark" onClick={toggleTheme} />
      </div>
    </header>
  );
}

function useDroppedFiles(onFile: (file: File) => void): void {
  const latest = useRef(onFile);
  latest.current = onFile;
  useEffect(() => {
    const abort = new AbortController();
    const onDrop = (event: DragEvent) => {
      const file = event.dataTransfer?.files[0];
      if (file) {
        event.preventDefault();
        latest.current(file);
      }
    };
    addEventListener("dragover", (event) => event.preventDefault(), { signal: abort.signal });
    addEventListener("drop", onDrop, { signal: abort.signal });
    return () => abort.abort();
  }, []);
}
