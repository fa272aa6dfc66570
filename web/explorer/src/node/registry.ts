import { answers } from './answers.ts'
import { rpc } from './rpc.ts'

/** A file that a person has dropped or chosen. */
interface Dropped {
  name: string
  text: () => Promise<string>
}

/** What became of the files. */
export interface Registered {
  added: string[]
  known: string[]
  /** Files without a contract. */
  other: number
}

const fileOf = (entry: FileSystemFileEntry): Promise<File> => new Promise((resolve, reject) => entry.file(resolve, reject))

/** readEntries gives at most a hundred at a time. */
async function childrenOf(folder: FileSystemDirectoryEntry): Promise<FileSystemEntry[]> {
  const reader = folder.createReader()
  const all: FileSystemEntry[] = []
  for (;;) {
    const some = await new Promise<FileSystemEntry[]>((resolve, reject) => reader.readEntries(resolve, reject))
    if (some.length === 0) return all
    all.push(...some)
  }
}

async function filesIn(entry: FileSystemEntry): Promise<File[]> {
  if (entry.isFile) return /\.(json|sol)$/.test(entry.name) ? [await fileOf(entry as FileSystemFileEntry)] : []
  if (entry.name === 'node_modules') return []
  const children = await childrenOf(entry as FileSystemDirectoryEntry)
  return (await Promise.all(children.map(filesIn))).flat()
}

/** The JSON files and the sources in what was dropped, also in folders. */
export async function droppedFiles(items: DataTransferItemList): Promise<File[]> {
  const entries = [...items].map((item) => item.webkitGetAsEntry()).filter((entry) => entry !== null)
  return (await Promise.all(entries.map(filesIn))).flat()
}

const pause = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms))

async function register(file: Dropped, address: string | undefined): Promise<Partial<Registered>> {
  const body = await file.text()
  const json = file.name.endsWith('.json')
  if (address !== undefined && json && body.trimStart().startsWith('[')) {
    // An ABI alone is a list; it names the code at an address.
    const name = file.name.replace(/(\.abi)?\.json$/, '')
    return (await rpc<boolean>('ledger_setContract', address, name, JSON.parse(body))) ? { added: [name] } : { known: [name] }
  }
  const answer = await fetch('/registry', { method: 'POST', headers: { 'content-type': json ? 'application/json' : 'text/plain' }, body })
  if (answer.status === 503) return pause(200).then(() => register(file, address)) // somebody else sends files
  if (answer.status === 422) return { other: 1 }
  if (!answer.ok) throw new Error(`${file.name}: ${(await answer.text()).trim()}`)
  return (await answer.json()) as Partial<Registered>
}

/** Gives the files of a build to the node, which then names all contracts with this code. */
export async function registerFiles(files: readonly Dropped[], address?: string): Promise<Registered> {
  const total: Registered = { added: [], known: [], other: 0 }
  // The node finds the contracts of a source by its hash, which their artifacts have.
  const artifactsFirst = files.toSorted((a, b) => Number(a.name.endsWith('.sol')) - Number(b.name.endsWith('.sol')))
  for (const file of artifactsFirst) {
    const { added = [], known = [], other = 0 } = await register(file, address)
    total.added.push(...added)
    total.known.push(...known)
    total.other += other
  }
  if (total.added.length > 0) answers.clear()
  return total
}
