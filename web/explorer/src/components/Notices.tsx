import { useEffect, useState } from 'preact/hooks'
import { clockTime } from '../format/time.ts'
import { held, logStatus, nodeStatus, otherHistory, toggleHold } from '../node/live.ts'
import { RpcError, signedOut, silentSince } from '../node/rpc.ts'
import { place } from '../place.ts'
import { overviewURL } from '../url.ts'
import { useEvery } from './useEvery.ts'

/** Keeps nodeStatus fresh, and reports whether the node has turned the last two requests away. */
function useTurnedAway(): boolean {
  const [refusals, setRefusals] = useState(0)
  useEffect(() => {
    if (signedOut.value) return
    logStatus().then(
      () => setRefusals(0),
      (error) => setRefusals((n) => (error instanceof RpcError && error.busy ? n + 1 : 0)),
    )
  }, [useEvery(3000), signedOut.value])
  return refusals > 1
}

/** What is true of every page at the moment. */
export function Notices() {
  const since = silentSince.value
  const turnedAway = useTurnedAway()
  return (
    <div role="status">
      {!since && turnedAway && (
        <p class="notice">
          <b>This node turns requests away.</b> It is busy, or cannot check clients yet. Trying again; if that lasts, use another node.
        </p>
      )}
      {!since && nodeStatus.value?.noQuorum && place.value.path !== overviewURL && (
        <p class="notice">
          <b>This node has no quorum.</b> Writes fail, and what you see may be out of date.
          <a href={overviewURL}>See which members to start</a>
        </p>
      )}
      {since && (
        <p class="notice">
          <b>No answer from this node since {clockTime(since)}.</b> What you see is from then. Trying again.
        </p>
      )}
      {otherHistory.value && (
        <p class="notice">
          <b>This chain began anew.</b> The page you had open belongs to the old one.
          <a href={overviewURL} onClick={() => (otherHistory.value = false)}>
            Overview
          </a>
        </p>
      )}
      {held.value && (
        <p class="notice">
          <b>Live updates are held.</b>
          <button type="button" onClick={toggleHold}>
            Continue
          </button>
        </p>
      )}
    </div>
  )
}
