import { render } from 'preact'
import { App } from './App.tsx'
import { startLive } from './node/live.ts'
import { startNavigation } from './place.ts'
import './styles.css'

startNavigation()
void startLive()
render(<App />, document.body)
