//! Moves the alerts and the silence of a definition to its new name.

use crate::ledger::Ledger;
use relais_protocol::access::document::DocumentKind;
use relais_protocol::alerts::alert::Subject;
use relais_protocol::alerts::alert_state::AlertState;
use relais_protocol::alerts::silence::Silence;

impl Ledger {
    pub(in crate::ledger) fn move_alerts(&mut self, from: &Subject, to: &Subject) {
        let silence = self.silences().find(|silence| silence.target == *from);
        if let Some(silence) = silence {
            self.remove_document(&DocumentKind::Silence.named(&from.key()));
            self.store_silence(&Silence { target: to.clone(), ..silence });
        }

        let states: Vec<AlertState> = self.alerts().filter(|state| state.alert.subject == *from).cloned().collect();
        for mut state in states {
            self.remove_document(&DocumentKind::Alert.named(&state.id()));
            state.first_id = Some(state.key());
            state.alert.subject = to.clone();
            self.store_alert(&state);
        }
        self.remove_document(&DocumentKind::AlertPace.named(&from.group()));
    }
}
