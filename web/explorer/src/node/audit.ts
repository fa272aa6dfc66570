import { slowRPC } from './rpc.ts'

/** One action in the audit trail. Clients have chosen its texts. */
export interface AuditEvent {
  lsn: number
  time: string
  app: string
  kind: string
  resource?: string
  withheld?: boolean
  outcome: string
  abandoned?: boolean
  client?: string
  organisation?: string
  uncertain?: boolean
  observer?: string
  node?: string
  nodeOrganisation?: string
}

export interface Gap {
  app: string
  first: number
  last: number
}

interface Page {
  events?: AuditEvent[]
  gaps?: Gap[]
  cursor?: string
}

/** The calls for one application in one step of a search. An answer may have a cursor and no event. */
const maxCalls = 4

/** A search in the trails of some applications. The node searches one application at a time, from the newest event backwards. */
export class AuditSearch {
  readonly #trails: { app: string; events: AuditEvent[]; gaps: Gap[]; cursor?: string | undefined; ended: boolean }[]
  readonly filter: object

  /** filter has the fields of log_audit, without app and cursor. */
  constructor(apps: string[], filter: object) {
    this.filter = filter
    this.#trails = apps.map((app) => ({ app, events: [], gaps: [], ended: false }))
  }

  /**
   * Goes on until it has the newest events, and returns them. Calls must not overlap. unfinished names the applications
   * whose further trail may have events that belong among them.
   */
  async newest(wanted: number): Promise<{ events: AuditEvent[]; gaps: Gap[]; more: boolean; unfinished: string[] }> {
    const short = (trail: { ended: boolean; events: unknown[] }): boolean => !trail.ended && trail.events.length < wanted
    for (const trail of this.#trails) {
      for (let calls = 0; calls < maxCalls && short(trail); calls++) {
        const { events = [], gaps = [], cursor } = await slowRPC<Page>('log_audit', { ...this.filter, app: trail.app, cursor: trail.cursor })
        Object.assign(trail, { events: trail.events.concat(events), gaps: trail.gaps.concat(gaps), cursor, ended: cursor === undefined })
      }
    }
    const all = this.#trails.flatMap(({ events }) => events).sort((a, b) => Date.parse(b.time) - Date.parse(a.time) || b.lsn - a.lsn)
    return {
      events: all.slice(0, wanted),
      gaps: this.#trails.flatMap(({ gaps }) => gaps),
      more: all.length > wanted || this.#trails.some(({ ended }) => !ended),
      unfinished: this.#trails.filter(short).map(({ app }) => app),
    }
  }
}
