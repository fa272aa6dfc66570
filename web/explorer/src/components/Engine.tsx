import type { ComponentChildren } from 'preact'

const names: Record<string, string> = { local: 'this node', raft: 'Raft', paxos: 'Paxos', comet: 'CometBFT' }
const hosts: Record<string, string> = { zookeeper: 'ZooKeeper', postgres: 'PostgreSQL', bucket: 'S3' }

/** The proper name of an engine. A program may have others, which keep the names that the node gives. */
export const engineName = (engine: string): string => names[engine] ?? hosts[engine] ?? engine

/** The class that sets the colour of an engine. Engines without a colour of their own share one. */
export const engineClass = (engine: string | undefined): string => (!engine ? '' : Object.hasOwn(names, engine) ? engine : 'other-engine')

/** An engine, in its colour and always with its name. */
export function Engine({ engine, children }: { engine: string; children?: ComponentChildren }) {
  return <span class={`engine ${engineClass(engine)}`}>{children ?? engine}</span>
}
