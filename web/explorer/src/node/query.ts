import { slowRPC } from './rpc.ts'

/** The beginning of the answer to a statement. Its texts are whatever clients have written; null is NULL. */
export interface Result {
  columns: string[]
  rows: (string | null)[][]
  /** The node has left out further rows. */
  more: boolean
}

/** Runs a statement on the node's read-only database, with the reader's rights. params are $1 and so on. */
export const query = (sql: string, ...params: string[]): Promise<Result> => slowRPC<Result>('sql_query', sql, params)

const pageSize = 50

/** A page of rows, and the first value of the next page's first row. */
export interface RowPage {
  rows: Result['rows']
  next: string | null
}

/** query for a page of a list. The statement must order by its first column, and have no limit. */
export async function queryPage(sql: string, ...params: string[]): Promise<RowPage> {
  const { rows } = await query(`${sql} LIMIT ${pageSize + 1}`, ...params)
  return { rows: rows.slice(0, pageSize), next: rows[pageSize]?.[0] ?? null }
}
