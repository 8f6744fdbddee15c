// Schedule a redraw of the page after any change of state. Changes in the same task share one redraw.

let draw = () => {};
let scheduled = false;

export function onRedraw(callback) {
  draw = callback;
}

export function redraw() {
  if (scheduled) return;
  scheduled = true;
  queueMicrotask(() => {
    scheduled = false;
    draw();
  });
}
