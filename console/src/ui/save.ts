/** Gives a file to the browser, which saves it where its user wants. */

export function save(name: string, pieces: Iterable<BlobPart>, type: string): void {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(new Blob([...pieces], { type }));
  link.download = name;
  link.click();
  URL.revokeObjectURL(link.href);
}
