// The forms of JSON-RPC that the pages use. Quantities are hexadecimal: BigInt(quantity) is their value.

export type Hex = `0x${string}`
export interface Header {
  number: Hex
  hash: Hex
  parentHash: Hex
  stateRoot: Hex
  gasLimit: Hex
  gasUsed: Hex
  baseFeePerGas?: Hex
  timestamp: Hex
  /** Absent in a block that the log did not order: an imported one. */
  milliTimestamp?: Hex
  miner: Hex
  extraData: Hex
  parentBeaconBlockRoot?: Hex
  logSequenceNumber?: Hex
  epoch?: Hex
  engine?: string
  size?: Hex
}

/** When a block was made; 1970 for a genesis without a time. */
export const timeOf = ({ milliTimestamp, timestamp }: Pick<Header, 'milliTimestamp' | 'timestamp'>): Date =>
  new Date(milliTimestamp === undefined ? 1000 * Number(timestamp) : Number(milliTimestamp))

export interface Transaction {
  hash: Hex
  from: Hex
  to: Hex | null
  nonce: Hex
  value: Hex
  gas: Hex
  gasPrice: Hex
  input: Hex
  type: Hex
  blockNumber: Hex | null
  blockHash: Hex | null
  transactionIndex: Hex | null
  maxFeePerGas?: Hex
  maxPriorityFeePerGas?: Hex
}

export interface Event {
  address: Hex
  topics: Hex[]
  data: Hex
  transactionHash: Hex
  blockNumber: Hex
  logIndex: Hex
}

export interface Receipt {
  transactionHash: Hex
  blockNumber: Hex
  contractAddress: Hex | null
  gasUsed: Hex
  effectiveGasPrice: Hex
  status?: Hex
  logs: Event[] | null
}

export interface Member {
  id: Hex
  name: string
  nodeKey: Hex
  zone?: string
}

export interface Organisation {
  name: string
  nodes?: string[]
  administrators?: string[]
  accounts?: string[]
}

export interface Segment {
  network: Hex
  epoch: Hex
  recovery: Hex
  base: Hex
  end: Hex | null
  baseDigest: Hex
  baseMilliTimestamp: Hex
  engine: string
  faults: 'crash' | 'byzantine'
  /** What the segment needs and survives, in the words of its engine. */
  needs: string
  survives: string
  params: Record<string, string>
  /** By name. */
  apps: Record<string, Hex>
  members: Member[]
  servers: Member[]
  observers?: Member[]
  admins: Hex[]
  adminNames: string[]
  threshold: number
  organisations?: Organisation[]
  proof: Hex | null
}

/** A request for the next segment, from log_requests. */
export interface Request {
  hash: string
  state: 'waiting' | 'approved' | 'declined' | 'expired' | 'outdated' | 'done'
  /** In milliseconds since 1970. */
  expires: Hex
  changes: string[]
  signedBy: string[]
  declinedBy: string[]
  threshold: number
  problem?: string
}

/** An application on the node that answers. */
export interface AppStatus {
  name: string
  applied: Hex
  /** Why it has stopped, hangs, or has waited for long. */
  problem?: string
  /** What its clients wait for although it runs, such as a parent network. */
  notice?: string
  /** The other participants of the commit at which it stands, and what ends the wait. */
  waits?: { for: string[]; advice: string }
}

export interface LogStatus {
  network: Hex
  epoch: Hex
  engine: string
  role: 'orders' | 'observes'
  tail: Hex
  trimmed: Hex
  applied: Hex
  apps: AppStatus[] | null
  /** Absent without a chain. */
  headBlock?: Hex
  checkpoint: string
  loglet: {
    state: string
    members?: { name: string; state: string }[]
    problem?: string
    warning?: string
  }
  /** What the records of each node have caused since the asked node started. */
  authors?: { member: string; observer?: string; records: Hex; bytes: Hex; workMillis: Hex; limited?: boolean }[]
  /** What each member may cause in a second. Absent if the members trust each other. */
  budget?: { bytes: Hex; workMillis: Hex }
  dissent?: { member: Hex; name: string; lsn: Hex }[]
  notice?: string
  problem?: string
  /** Why writes fail at this node. */
  noQuorum?: string
}
